//! MQTT over WebSocket. Each packet has its own frame, as browsers send them.

use crate::client::Socket;
use crate::wire::{Input, put_length};
use anyhow::{Result, ensure};
use bytes::{BufMut, BytesMut};
use tokio::io::{
    AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, DuplexStream,
};

const BUFFER_BYTES: usize = 64 << 10;
const FINAL_BINARY_FRAME: u8 = 0x82;
const MASKED: u8 = 0x80;
const MASK: [u8; 4] = *b"mask";

/// Performs the handshake. A task converts between the frames and the returned stream, until either one closes.
pub(crate) async fn open(socket: Box<dyn Socket>, host: &str) -> Result<DuplexStream> {
    let (reader, mut writer) = tokio::io::split(socket);
    let request = format!(
        "GET /mqtt HTTP/1.1\r\nHost: {host}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
         Sec-WebSocket-Protocol: mqtt\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
    );
    writer.write_all(request.as_bytes()).await?;
    writer.flush().await?;
    let (mut reader, mut response) = (BufReader::with_capacity(BUFFER_BYTES, reader), String::new());
    while !response.ends_with("\r\n\r\n") && reader.read_line(&mut response).await? > 0 {}
    ensure!(response.starts_with("HTTP/1.1 101"), "the WebSocket handshake failed: {response:?}");
    let (near, far) = tokio::io::duplex(BUFFER_BYTES);
    let (packets, payloads) = tokio::io::split(far);
    tokio::spawn(async { tokio::try_join!(write_frames(packets, writer), read_frames(reader, payloads)) });
    Ok(near)
}

async fn write_frames(
    mut packets: impl AsyncRead + Unpin,
    mut socket: impl AsyncWrite + Unpin,
) -> Result<()> {
    let (mut input, mut payload, mut frames) = (Input::default(), BytesMut::new(), BytesMut::new());
    loop {
        input.read_some(&mut packets).await?;
        while let Some(packet) = input.next_packet() {
            payload.clear();
            payload.put_u8(packet.first_byte);
            put_length(&mut payload, packet.body.len());
            payload.put_slice(&packet.body);
            frames.put_slice(&[FINAL_BINARY_FRAME, MASKED | payload.len().min(126) as u8]);
            if payload.len() >= 126 {
                frames.put_u16(payload.len().try_into()?);
            }
            frames.put_slice(&MASK);
            frames.extend(payload.iter().zip(MASK.iter().cycle()).map(|(byte, mask)| byte ^ mask));
        }
        socket.write_all_buf(&mut frames).await?;
        socket.flush().await?;
    }
}

async fn read_frames(
    mut socket: impl AsyncRead + Unpin,
    mut payloads: impl AsyncWrite + Unpin,
) -> Result<()> {
    loop {
        ensure!(socket.read_u8().await? == FINAL_BINARY_FRAME, "the WebSocket was closed");
        let length = match socket.read_u8().await? {
            126 => socket.read_u16().await?.into(),
            127 => socket.read_u64().await?,
            length => length.into(),
        };
        tokio::io::copy(&mut (&mut socket).take(length), &mut payloads).await?;
    }
}
