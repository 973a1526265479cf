//! See `src/frames.rs`.

#![cfg_attr(fuzzing, no_main)]

rocketmq_fuzz::target!(frames);
