//! What is asked of the transaction coordinator: a file per operation, with its request, its answer and its rules.

pub mod abort;
pub mod add_offsets;
pub mod add_partitions;
pub mod describe;
pub mod end;
mod expire;
pub mod hold;
pub mod init_producer;
pub mod list;
pub mod markers;
