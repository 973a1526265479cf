//! See `src/json_header.rs`.

#![cfg_attr(fuzzing, no_main)]

rocketmq_fuzz::target!(json_header);
