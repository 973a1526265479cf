//! See `src/lz4.rs`.

#![cfg_attr(fuzzing, no_main)]

rocketmq_fuzz::target!(lz4);
