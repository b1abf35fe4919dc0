//! The `lvsctl` binary.

fn main() -> std::process::ExitCode {
    lvsmesh_proto::version::set_commit(lvsmesh_commit::commit!());
    lvsmesh_ctl::main()
}
