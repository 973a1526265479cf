//! See `src/log_lines.rs`.

#![cfg_attr(fuzzing, no_main)]

rocketmq_fuzz::target!(log_lines);
