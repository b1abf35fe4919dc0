//! `lvsctl` and other gRPC clients.

mod commands;
mod grpc;
mod messages;
mod shells;
mod watches;
