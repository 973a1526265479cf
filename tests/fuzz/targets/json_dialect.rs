//! See `src/json_dialect.rs`.

#![cfg_attr(fuzzing, no_main)]

rocketmq_fuzz::target!(json_dialect);
