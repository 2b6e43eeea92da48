//! Non-blocking TCP over IPv4, and pipes. A connection delays its bytes, and loses them only in a reset.

use crate::descriptors::{Kind, ObjectId, Result};
use crate::kernel::{Kernel, nanos};
use crate::scheduler::Event;
use libc::{
    EADDRINUSE, EAGAIN, ECONNREFUSED, ECONNRESET, EINVAL, ENOTCONN, EPIPE, EPOLLERR, EPOLLHUP, EPOLLIN,
    EPOLLOUT, EPOLLRDHUP, c_int,
};
use std::collections::VecDeque;
use std::io::Read;
use std::net::{Ipv4Addr, SocketAddrV4};

/// After a cut, a segment is sent again within this time.
const RETRANSMIT_NANOS_MAX: u64 = 400_000_000;
const FIRST_FREE_PORT: usize = 10_000;

/// One direction between two addresses. Times are in nanoseconds.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Link {
    pub(crate) cut_until: u64,
    pub(crate) delay: u64,
    pub(crate) slow_until: u64,
}

pub(crate) struct Stream {
    pub(crate) local: SocketAddrV4,
    pub(crate) remote: SocketAddrV4,
    /// The cause of the reset, or 0.
    pub(crate) error: c_int,
    peer: ObjectId,
    state: State,
    /// The segments that are sent to this end, with the earliest times of their arrival.
    in_flight: VecDeque<(u64, Segment)>,
    received: VecDeque<u8>,
    /// The bytes in `in_flight` and in `received`.
    unread_bytes: usize,
    has_fin: bool,
    has_sent_fin: bool,
    is_write_blocked: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Connecting,
    Open,
    Closed,
    Pipe,
}

enum Segment {
    Syn,
    SynAck,
    Data(Vec<u8>),
    Fin,
    Reset(c_int),
}

impl Stream {
    fn create(local: SocketAddrV4, remote: SocketAddrV4, peer: ObjectId, state: State) -> Kind {
        Kind::Stream(Box::new(Self {
            local,
            remote,
            error: 0,
            peer,
            state,
            in_flight: VecDeque::new(),
            received: VecDeque::new(),
            unread_bytes: 0,
            has_fin: false,
            has_sent_fin: false,
            is_write_blocked: false,
        }))
    }
}

impl Kernel {
    pub(crate) fn stream(&mut self, id: ObjectId) -> Result<&mut Stream> {
        if let Kind::Stream(stream) = &mut self.objects[id].kind { Ok(stream) } else { Err(ENOTCONN) }
    }

    fn end(&mut self, id: ObjectId) -> &mut Stream {
        self.stream(id).expect("both ends of a connection are streams")
    }

    fn free_address(&self, id: ObjectId) -> SocketAddrV4 {
        SocketAddrV4::new(self.process().address, (FIRST_FREE_PORT + id % 50_000) as u16)
    }

    /// A process has only its own address, so only the port is selected.
    pub(crate) fn bind(&mut self, id: ObjectId, port: u16) {
        let mut address = self.free_address(id);
        if port != 0 {
            address.set_port(port);
        }
        self.objects[id].kind = Kind::NewSocket(Some(address));
    }

    pub(crate) fn listen(&mut self, id: ObjectId) -> Result<()> {
        let Kind::NewSocket(Some(address)) = self.objects[id].kind else { return Err(EINVAL) };
        if *self.listeners.entry(address).or_insert(id) != id {
            return Err(EADDRINUSE);
        }
        self.objects[id].kind = Kind::Listener(address, VecDeque::new());
        Ok(())
    }

    pub(crate) fn accept(&mut self, id: ObjectId) -> Result<ObjectId> {
        let Kind::Listener(_, waiting) = &mut self.objects[id].kind else { return Err(EINVAL) };
        waiting.pop_front().ok_or(EAGAIN)
    }

    pub(crate) fn connect(&mut self, id: ObjectId, remote: SocketAddrV4) {
        let local = self.free_address(id);
        let peer = self.add_object(Stream::create(remote, local, id, State::Open));
        self.objects[id].kind = Stream::create(local, remote, peer, State::Connecting);
        self.transmit(id, Segment::Syn);
    }

    pub(crate) fn pipe(&mut self) -> [c_int; 2] {
        let (first, address) = (self.objects.len(), SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0));
        [first + 1, first].map(|peer| self.create(Stream::create(address, address, peer, State::Pipe)))
    }

    pub(crate) fn write(&mut self, id: ObjectId, bytes: &[u8]) -> Result<usize> {
        if let Kind::Event(is_set) = &mut self.objects[id].kind {
            *is_set = true;
            self.notify(id);
            return Ok(bytes.len());
        }
        let &mut Stream { peer, state, error, has_sent_fin, .. } = self.stream(id)?;
        if error != 0 || has_sent_fin {
            return Err(EPIPE);
        }
        let room = self.settings.socket_bytes - self.end(peer).unread_bytes;
        let count = if state == State::Connecting { 0 } else { bytes.len().min(room) };
        self.end(id).is_write_blocked |= count < bytes.len();
        if count == 0 {
            return if bytes.is_empty() { Ok(0) } else { Err(EAGAIN) };
        }
        self.end(peer).unread_bytes += count;
        self.trace.update(&bytes[..count]);
        // The receiver must cope with a part of a packet.
        let first = if self.random.u8(..16) == 0 { self.random.usize(1..=count) } else { count };
        for part in [&bytes[..first], &bytes[first..count]].into_iter().filter(|part| !part.is_empty()) {
            self.transmit(id, Segment::Data(part.to_vec()));
        }
        Ok(count)
    }

    pub(crate) fn read(&mut self, id: ObjectId, buffer: &mut [u8], is_peek: bool) -> Result<usize> {
        let stream = self.stream(id)?;
        if stream.received.is_empty() && !stream.has_fin {
            return Err(if stream.error == 0 { EAGAIN } else { stream.error });
        }
        let count = (&*stream.received.make_contiguous()).read(buffer).expect("reading a slice succeeds");
        if !is_peek {
            stream.received.drain(..count);
            stream.unread_bytes -= count;
            let peer = stream.peer;
            if std::mem::take(&mut self.end(peer).is_write_blocked) {
                self.notify(peer);
            }
        }
        Ok(count)
    }

    pub(crate) fn shut_down_writes(&mut self, id: ObjectId) -> Result<()> {
        if !std::mem::replace(&mut self.stream(id)?.has_sent_fin, true) {
            self.transmit(id, Segment::Fin);
        }
        Ok(())
    }

    pub(crate) fn close_socket(&mut self, id: ObjectId) {
        match &mut self.objects[id].kind {
            Kind::Listener(address, waiting) => {
                self.listeners.remove(address);
                std::mem::take(waiting).into_iter().for_each(|accepted| self.close_socket(accepted));
            }
            Kind::Stream(stream) => {
                stream.state = State::Closed;
                let has_unread = !std::mem::take(&mut stream.received).is_empty();
                self.transmit(id, if has_unread { Segment::Reset(ECONNRESET) } else { Segment::Fin });
            }
            Kind::NewSocket(_) | Kind::Event(_) | Kind::Epoll(_) => {}
        }
    }

    pub(crate) fn reset_between(&mut self, one: Ipv4Addr, other: Ipv4Addr) {
        for id in 0..self.objects.len() {
            if let Ok(stream) = self.stream(id)
                && [(one, other), (other, one)].contains(&(*stream.local.ip(), *stream.remote.ip()))
            {
                stream.error = ECONNRESET;
                self.notify(id);
            }
        }
    }

    pub(crate) fn stream_readiness(&self, stream: &Stream) -> c_int {
        let has_room = matches!(&self.objects[stream.peer].kind, Kind::Stream(peer) if peer.unread_bytes < self.settings.socket_bytes);
        [
            (stream.error != 0, EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLHUP | EPOLLERR),
            (stream.has_fin, EPOLLIN | EPOLLRDHUP),
            (!stream.received.is_empty(), EPOLLIN),
            (stream.state != State::Connecting && has_room, EPOLLOUT),
        ]
        .into_iter()
        .fold(0, |all, (holds, events)| if holds { all | events } else { all })
    }

    fn transmit(&mut self, from: ObjectId, segment: Segment) {
        let &mut Stream { local, remote, peer, state, .. } = self.end(from);
        if state == State::Pipe {
            return self.receive(peer, segment);
        }
        let link = self.links.get(&(*local.ip(), *remote.ip())).copied().unwrap_or_default();
        let latency = nanos(self.settings.latency);
        let delay = if self.now < link.slow_until { link.delay } else { 0 };
        let time = self.now + self.random.u64(latency / 4..=latency) + delay;
        let in_flight = &mut self.end(peer).in_flight;
        in_flight.push_back((time, segment));
        if in_flight.len() == 1 {
            self.schedule(time, Event::Arrive(peer));
        }
    }

    pub(crate) fn arrive(&mut self, id: ObjectId) {
        let &mut Stream { local, remote, .. } = self.end(id);
        if let Some(link) = self.links.get(&(*remote.ip(), *local.ip()))
            && link.cut_until > self.now
        {
            let time = link.cut_until + self.random.u64(..RETRANSMIT_NANOS_MAX);
            self.schedule(time, Event::Arrive(id));
            return;
        }
        let in_flight = &mut self.end(id).in_flight;
        let (_, segment) = in_flight.pop_front().expect("each event has its segment");
        if let Some(&(time, _)) = in_flight.front() {
            self.schedule(time.max(self.now), Event::Arrive(id));
        }
        self.receive(id, segment);
    }

    fn receive(&mut self, id: ObjectId, segment: Segment) {
        let stream = self.end(id);
        match segment {
            _ if stream.error != 0 => return,
            Segment::Syn => return self.answer_syn(id),
            Segment::Data(_) if stream.state == State::Closed => {
                stream.error = ECONNRESET;
                return self.transmit(id, Segment::Reset(ECONNRESET));
            }
            Segment::SynAck if stream.state == State::Closed => {}
            Segment::SynAck => stream.state = State::Open,
            Segment::Data(bytes) => stream.received.extend(bytes),
            Segment::Fin => stream.has_fin = true,
            Segment::Reset(error) => stream.error = error,
        }
        self.notify(id);
    }

    fn answer_syn(&mut self, id: ObjectId) {
        let local = self.end(id).local;
        let Some(&listener) = self.listeners.get(&local) else {
            return self.transmit(id, Segment::Reset(ECONNREFUSED));
        };
        if let Kind::Listener(_, waiting) = &mut self.objects[listener].kind {
            waiting.push_back(id);
        }
        self.notify(listener);
        self.transmit(id, Segment::SynAck);
    }
}
