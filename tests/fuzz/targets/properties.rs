//! See `src/properties.rs`.

#![cfg_attr(fuzzing, no_main)]

rocketmq_fuzz::target!(properties);
