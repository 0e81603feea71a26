//! Generates the messages of the etcd API and of `kontiki.v1` from the servers' own definitions. The
//! calls are made by hand, because the generator's CPU competes with the servers that it measures.

/// Files of the API that the generator speaks.
const ETCD: &[&str] = &["kv", "lease", "maintenance", "watch"];

fn main() -> std::io::Result<()> {
    println!("cargo::rerun-if-changed=../raft/proto/etcd");
    println!("cargo::rerun-if-changed=../apiserver/grpc/proto");
    let mut files: Vec<String> =
        ETCD.iter().map(|name| format!("../raft/proto/etcd/{name}.proto")).collect();
    files.push("../apiserver/grpc/proto/kontiki/v1/kontiki.proto".to_owned());
    tonic_prost_build::configure()
        .bytes(".")
        .build_client(false)
        .build_server(false)
        .compile_protos(&files, &["../raft/proto".to_owned(), "../apiserver/grpc/proto".to_owned()])
}
