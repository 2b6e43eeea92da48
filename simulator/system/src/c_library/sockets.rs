//! The socket calls. Only Unix sockets are real, and socket options have no effect.

use super::status;
use crate::descriptors::{Kind, ObjectId, Result, is_simulated};
use crate::kernel::{Kernel, kernel};
use crate::scheduler::preempt;
use libc::{c_int, c_ulong, c_void, in_addr, iovec, msghdr, sockaddr_in, socklen_t};
use std::net::SocketAddrV4;
use std::slice::{from_raw_parts, from_raw_parts_mut};

/// Calls `operation` with the object of `descriptor`.
fn with<T: From<i8>>(descriptor: c_int, operation: impl FnOnce(&mut Kernel, ObjectId) -> Result<T>) -> T {
    let mut kernel = kernel();
    status(kernel.object(descriptor).and_then(|id| operation(&mut kernel, id)))
}

fn address_of(address: &sockaddr_in) -> SocketAddrV4 {
    SocketAddrV4::new(u32::from_be(address.sin_addr.s_addr).into(), u16::from_be(address.sin_port))
}

unsafe fn put_address(address: SocketAddrV4, output: *mut sockaddr_in, length: *mut socklen_t) -> c_int {
    // SAFETY: The caller passes room for an address and its length, or null.
    if let Some((output, length)) = unsafe { output.as_mut().zip(length.as_mut()) } {
        *output = sockaddr_in {
            sin_family: libc::AF_INET as libc::sa_family_t,
            sin_port: address.port().to_be(),
            sin_addr: in_addr { s_addr: address.ip().to_bits().to_be() },
            sin_zero: [0; 8],
        };
        *length = size_of::<sockaddr_in>() as socklen_t;
    }
    0
}

fn local_address(kernel: &Kernel, id: ObjectId) -> Result<SocketAddrV4> {
    match &kernel.objects[id].kind {
        Kind::NewSocket(Some(address)) | Kind::Listener(address, _) => Ok(*address),
        Kind::Stream(stream) => Ok(stream.local),
        Kind::NewSocket(None) | Kind::Event(_) | Kind::Epoll(_) => Err(libc::EINVAL),
    }
}

fn write_bytes(descriptor: c_int, bytes: &[u8]) -> isize {
    with(descriptor, |kernel, id| Ok(kernel.write(id, bytes)? as isize))
}

fn send_bytes(descriptor: c_int, bytes: &[u8]) -> isize {
    preempt();
    write_bytes(descriptor, bytes)
}

unsafe fn send_parts(descriptor: c_int, parts: *const iovec, count: usize) -> isize {
    let mut bytes = Vec::new();
    // SAFETY: The caller passes `count` readable buffers.
    unsafe {
        for part in from_raw_parts(parts, count).iter().filter(|part| part.iov_len > 0) {
            bytes.extend_from_slice(from_raw_parts(part.iov_base.cast(), part.iov_len));
        }
    }
    send_bytes(descriptor, &bytes)
}

unsafe fn receive(descriptor: c_int, buffer: *mut c_void, length: usize, flags: c_int) -> isize {
    // SAFETY: The caller passes a writable buffer.
    let buffer = unsafe { from_raw_parts_mut(buffer.cast(), length) };
    with(descriptor, |kernel, id| Ok(kernel.read(id, buffer, flags & libc::MSG_PEEK != 0)? as isize))
}

replace! {
    fn socket(family: c_int, kind: c_int, protocol: c_int) -> c_int, if family != libc::AF_UNIX => match family {
        libc::AF_INET => kernel().create(Kind::NewSocket(None)),
        _ => status(Err(libc::EAFNOSUPPORT)),
    };
    fn bind(fd: c_int, address: *const sockaddr_in, length: socklen_t) -> c_int, if is_simulated(fd) =>
        with(fd, |kernel, id| {
            kernel.bind(id, address_of(&*address).port());
            Ok(0)
        });
    fn listen(fd: c_int, backlog: c_int) -> c_int, if is_simulated(fd) =>
        with(fd, |kernel, id| kernel.listen(id).map(|()| 0));
    fn accept4(fd: c_int, address: *mut sockaddr_in, length: *mut socklen_t, flags: c_int) -> c_int, if is_simulated(fd) =>
        with(fd, |kernel, id| {
            let accepted = kernel.accept(id)?;
            put_address(kernel.stream(accepted)?.remote, address, length);
            Ok(kernel.open(accepted))
        });
    fn connect(fd: c_int, address: *const sockaddr_in, length: socklen_t) -> c_int, if is_simulated(fd) =>
        with(fd, |kernel, id| {
            kernel.connect(id, address_of(&*address));
            Err(libc::EINPROGRESS)
        });
    fn getsockname(fd: c_int, address: *mut sockaddr_in, length: *mut socklen_t) -> c_int, if is_simulated(fd) =>
        with(fd, |kernel, id| Ok(put_address(local_address(kernel, id)?, address, length)));
    fn getpeername(fd: c_int, address: *mut sockaddr_in, length: *mut socklen_t) -> c_int, if is_simulated(fd) =>
        with(fd, |kernel, id| Ok(put_address(kernel.stream(id)?.remote, address, length)));
    fn shutdown(fd: c_int, direction: c_int) -> c_int, if is_simulated(fd) =>
        with(fd, |kernel, id| kernel.shut_down_writes(id).map(|()| 0));
    fn close(fd: c_int) -> c_int, if is_simulated(fd) => status(kernel().close(fd).map(|()| 0));

    fn send(fd: c_int, bytes: *const u8, length: usize, flags: c_int) -> isize, if is_simulated(fd) =>
        send_bytes(fd, from_raw_parts(bytes, length));
    fn write(fd: c_int, bytes: *const u8, length: usize) -> isize, if is_simulated(fd) =>
        write_bytes(fd, from_raw_parts(bytes, length));
    fn writev(fd: c_int, parts: *const iovec, count: c_int) -> isize, if is_simulated(fd) =>
        send_parts(fd, parts, count as usize);
    fn sendmsg(fd: c_int, message: *const msghdr, flags: c_int) -> isize, if is_simulated(fd) =>
        send_parts(fd, (*message).msg_iov, (*message).msg_iovlen);
    fn recv(fd: c_int, buffer: *mut c_void, length: usize, flags: c_int) -> isize, if is_simulated(fd) =>
        receive(fd, buffer, length, flags);
    fn read(fd: c_int, buffer: *mut c_void, length: usize) -> isize, if is_simulated(fd) => receive(fd, buffer, length, 0);
    // A read may always be short, so the first buffer suffices.
    fn recvmsg(fd: c_int, message: *mut msghdr, flags: c_int) -> isize, if is_simulated(fd) => {
        let first = *(*message).msg_iov;
        receive(fd, first.iov_base, first.iov_len, flags)
    };

    fn setsockopt(fd: c_int, level: c_int, name: c_int, value: *const c_void, length: socklen_t) -> c_int,
        if is_simulated(fd) => 0;
    fn getsockopt(fd: c_int, level: c_int, name: c_int, value: *mut c_int, length: *mut socklen_t) -> c_int,
        if is_simulated(fd) => with(fd, |kernel, id| {
            *value = match (level, name) {
                (libc::SOL_SOCKET, libc::SO_ERROR) => kernel.stream(id).map_or(0, |stream| stream.error),
                (libc::SOL_SOCKET, libc::SO_RCVBUF | libc::SO_SNDBUF) => kernel.settings.socket_bytes as c_int,
                _ => return Err(libc::ENOPROTOOPT),
            };
            Ok(0)
        });
    fn ioctl(fd: c_int, request: c_ulong, argument: usize) -> c_int, if is_simulated(fd) => 0;
    fn fcntl(fd: c_int, command: c_int, argument: usize) -> c_int, if is_simulated(fd) =>
        with(fd, |kernel, id| Ok(match command {
            libc::F_DUPFD | libc::F_DUPFD_CLOEXEC => kernel.open(id),
            libc::F_GETFL => libc::O_NONBLOCK,
            _ => 0,
        }));
}
