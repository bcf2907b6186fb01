//! Generates the Rust code for `proto/` with `protox`, so that the build needs no installed `protoc`, and the tables of
//! the module `schema`.

#[path = "build/schema.rs"]
mod schema;

use std::error::Error;
use std::path::Path;

const PROTO_ROOT: &str = "../../proto";
const FILES: [&str; 11] = [
    "mvccpb/kv.proto",
    "authpb/auth.proto",
    "etcdserverpb/rpc.proto",
    "v3electionpb/v3election.proto",
    "v3lockpb/v3lock.proto",
    "grpc/health/v1/health.proto",
    "grpc/reflection/v1/reflection.proto",
    "inspect.proto",
    "replication.proto",
    "quorate.proto",
    "peer.proto",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={PROTO_ROOT}");
    let descriptors = protox::compile(FILES, [PROTO_ROOT])?;
    schema::write(&descriptors, Path::new(&std::env::var("OUT_DIR")?))?;
    prost_build::Config::new()
        .bytes(["."])
        // Only handshakes and pings carry it, so it must not enlarge every request between members.
        .boxed(".quorate.peer.Request.state")
        .boxed(".quorate.peer.Response.state")
        .boxed(".quorate.peer.Response.delays")
        .boxed(".quorate.peer.Pong.health")
        .boxed(".quorate.peer.Response.body.inspect")
        .include_file("messages.rs")
        .compile_fds(descriptors)?;
    Ok(())
}
