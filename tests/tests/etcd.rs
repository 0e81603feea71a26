//! etcd's API with other projects' clients: etcdctl, a client library, and the requests of
//! kube-apiserver.

mod apiserver;
mod etcdctl;
mod library;
mod shared;
