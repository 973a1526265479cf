//! The proxy's side of a SOCKS5 connection (RFC 1928 and 1929).

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr},
};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// Acts as a SOCKS5 proxy: reads the requests of a client, and responds with `reply`; 0 is success. Returns
/// the address that the client wants to be connected to.
///
/// # Errors
///
/// Fails if the stream does, if a request is malformed, or if the client does not know the `credentials`.
pub async fn serve_socks5<IO>(io: &mut IO, credentials: Option<(&str, &str)>, reply: u8) -> io::Result<String>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let [5, count] = read(io).await? else { return Err(io::ErrorKind::InvalidData.into()) };
    let methods = read_vec(io, count).await?;
    if let Some((user, password)) = credentials {
        if !methods.contains(&2) {
            io.write_all(&[5, 0xff]).await?;
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        io.write_all(&[5, 2]).await?;
        let [1, length] = read(io).await? else { return Err(io::ErrorKind::InvalidData.into()) };
        let given_user = read_vec(io, length).await?;
        let [length] = read(io).await?;
        let given_password = read_vec(io, length).await?;
        let is_known = given_user == user.as_bytes() && given_password == password.as_bytes();
        io.write_all(&[1, u8::from(!is_known)]).await?;
        if !is_known {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
    } else {
        io.write_all(&[5, 0]).await?;
    }
    let [5, 1, 0, kind] = read(io).await? else { return Err(io::ErrorKind::InvalidData.into()) };
    let host = match kind {
        1 => Ipv4Addr::from(read::<4>(io).await?).to_string(),
        4 => format!("[{}]", Ipv6Addr::from(read::<16>(io).await?)),
        _ => {
            let [length] = read(io).await?;
            String::from_utf8(read_vec(io, length).await?).map_err(io::Error::other)?
        }
    };
    let port = u16::from_be_bytes(read(io).await?);
    io.write_all(&[5, reply, 0, 1, 0, 0, 0, 0, 0, 0]).await?;
    Ok(format!("{host}:{port}"))
}

async fn read<const N: usize>(io: &mut (impl AsyncRead + Unpin)) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    io.read_exact(&mut bytes).await?;
    Ok(bytes)
}

async fn read_vec(io: &mut (impl AsyncRead + Unpin), length: u8) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length.into()];
    io.read_exact(&mut bytes).await?;
    Ok(bytes)
}
