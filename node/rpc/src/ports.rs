//! Port reservations for clusters on one machine, as the harness and the tests start them.

use std::{io, net::SocketAddr};

use socket2::{Domain, Socket, Type};

/// Keeps the system from assigning a port to another socket, until it is dropped.
///
/// The port is the local end of an idle connection. A socket that is only bound would do on Linux,
/// but on macOS it would keep a node from binding the same address.
#[derive(Debug)]
pub struct Reservation {
    /// Closed first, which resets the connection and leaves no `TIME_WAIT`.
    _peer: Socket,
    _holder: Socket,
}

/// Reserves a free loopback port. A node can listen on it any number of times, and connections are
/// refused in between.
///
/// It also raises this process's limit of open files as far as allowed: the 256 that macOS starts
/// with are too few for the connections of local clusters.
///
/// # Errors
/// There is no free port or file descriptor, or the loopback interface is down.
pub fn reserve() -> io::Result<(SocketAddr, Reservation)> {
    rlimit::increase_nofile_limit(u64::MAX)?;
    let peer = bind_free_port(false)?;
    peer.listen(1)?;
    // gVisor ignores `SO_REUSEADDR` after the bind. With it before the bind, macOS could choose a
    // port that is already reserved.
    let holder = bind_free_port(cfg!(target_os = "linux"))?;
    holder.set_reuse_address(true)?;
    holder.connect(&peer.local_addr()?)?;
    let address = holder.local_addr()?.as_socket().expect("it is an IPv4 socket");
    Ok((address, Reservation { _peer: peer, _holder: holder }))
}

fn bind_free_port(reuses_address: bool) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_reuse_address(reuses_address)?;
    socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into())?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::{
        collections::BTreeMap,
        net::{TcpListener, TcpStream},
    };

    use super::*;

    #[test]
    fn reserved_port_stays_taken_between_listeners() -> io::Result<()> {
        let (address, _reservation) = reserve()?;
        for _ in 0..3 {
            let other = Socket::new(Domain::IPV4, Type::STREAM, None)?;
            let taken = other.bind(&address.into()).expect_err("it is reserved");
            assert_eq!(taken.kind(), io::ErrorKind::AddrInUse);
            let refused = TcpStream::connect(address).expect_err("nobody listens");
            assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
            let listener = TcpListener::bind(address)?;
            let _dialled = TcpStream::connect(address)?;
            listener.accept()?;
        }
        Ok(())
    }

    #[test]
    fn reservations_are_unique_and_exceed_a_low_limit_of_open_files() -> io::Result<()> {
        let (_, hard) = rlimit::Resource::NOFILE.get()?;
        rlimit::Resource::NOFILE.set(256, hard)?;
        let reserved = (0..400).map(|_| reserve()).collect::<io::Result<BTreeMap<_, _>>>()?;
        assert_eq!(reserved.len(), 400);
        Ok(())
    }
}
