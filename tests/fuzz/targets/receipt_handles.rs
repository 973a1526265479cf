//! See `src/receipt_handles.rs`.

#![cfg_attr(fuzzing, no_main)]

rocketmq_fuzz::target!(receipt_handles);
