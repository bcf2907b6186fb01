//! Models of a backend and of a whole store, and generators of changes for them.

pub mod backend_model;
pub mod backend_run;
pub mod file_swap;
pub mod node;
pub mod seed;
pub mod workload;
