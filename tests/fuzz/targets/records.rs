//! See `src/records.rs`.

#![cfg_attr(fuzzing, no_main)]

rocketmq_fuzz::target!(records);
