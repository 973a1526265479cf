//! See `src/binary_header.rs`.

#![cfg_attr(fuzzing, no_main)]

rocketmq_fuzz::target!(binary_header);
