//! Opening TCP ports on addresses of both families.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
};

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpListener;

/// Connections that the system accepts ahead.
const BACKLOG: i32 = 4096;

/// Opens a port. `0.0.0.0` and `::` are all addresses of this host, IPv4 and IPv6, as in Kubernetes.
/// Clients with IPv4 may then have addresses like `::ffff:10.0.0.1`.
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    if !address.ip().is_unspecified() {
        return listen(address);
    }
    match listen((Ipv6Addr::UNSPECIFIED, address.port()).into()) {
        Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
            // The system has no IPv6.
            listen((Ipv4Addr::UNSPECIFIED, address.port()).into())
        }
        outcome => outcome,
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        socket.set_only_v6(!address.ip().is_unspecified())?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn unspecified_address_is_that_of_both_families() {
        for all in ["0.0.0.0:0", "[::]:0"] {
            let port = bind(all.parse().unwrap()).unwrap();
            let number = port.local_addr().unwrap().port();
            for host in ["127.0.0.1", "::1"] {
                TcpStream::connect((host, number)).await.unwrap();
            }
            let again = bind(SocketAddr::new(all.parse::<SocketAddr>().unwrap().ip(), number));
            assert_eq!(again.unwrap_err().kind(), io::ErrorKind::AddrInUse);
        }
        let one = bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let number = one.local_addr().unwrap().port();
        TcpStream::connect(("::1", number)).await.unwrap_err();
    }
}
