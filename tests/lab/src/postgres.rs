//! A minimal client for PostgreSQL's simple query protocol. Unlike `psql`, it shows exactly when a
//! commit is acknowledged.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use anyhow::{Result, bail};

use crate::Host;

pub struct Connection(TcpStream);

impl Connection {
    pub fn open(from: &Host, to: SocketAddr, limit: Duration) -> Result<Connection> {
        let connect = || TcpStream::connect_timeout(&to, Duration::from_secs(1));
        Connection::start(from.network()?.run(connect)?, limit)
    }

    /// Logs in as `postgres`. `limit` is the longest wait for each answer.
    pub fn start(socket: TcpStream, limit: Duration) -> Result<Connection> {
        let mut connection = Connection(socket);
        connection.0.set_read_timeout(Some(limit))?;
        connection.exchange(b"", b"\0\x03\0\0user\0postgres\0\0")?;
        Ok(connection)
    }

    /// Runs statements as one transaction. Returns the last row, which must have one column.
    pub fn query(&mut self, sql: &str) -> Result<String> {
        self.exchange(b"Q", format!("{sql}\0").as_bytes())
    }

    fn exchange(&mut self, kind: &[u8], body: &[u8]) -> Result<String> {
        let length = u32::try_from(body.len() + 4)?.to_be_bytes();
        self.0.write_all(&[kind, &length[..], body].concat())?;
        let mut row = String::new();
        loop {
            let mut head = [0_u8; 5];
            self.0.read_exact(&mut head)?;
            let [kind, length @ ..] = head;
            let mut body = vec![0; u32::from_be_bytes(length) as usize - 4];
            self.0.read_exact(&mut body)?;
            match kind {
                // A data row starts with six bytes: the column count and the first column's length.
                b'D' => row = String::from_utf8_lossy(&body[6..]).into_owned(),
                b'E' => bail!("{}", String::from_utf8_lossy(&body).replace('\0', " ")),
                b'Z' => return Ok(row),
                _ => {}
            }
        }
    }
}
