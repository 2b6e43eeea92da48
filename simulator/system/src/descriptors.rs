//! File descriptors of simulated objects, and their readiness for `poll` and the edge-triggered `epoll`.

use crate::kernel::Kernel;
use crate::network::Stream;
use crate::scheduler::WaitKey;
use libc::{EBADF, EINVAL, EPOLLERR, EPOLLHUP, EPOLLIN, c_int};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddrV4;

/// Real file descriptors are below this number.
const FIRST: c_int = 1 << 24;

pub(crate) type ObjectId = usize;
/// The error is a value of `errno`.
pub(crate) type Result<T> = std::result::Result<T, c_int>;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Descriptor {
    object: ObjectId,
    process: usize,
}

pub(crate) struct Object {
    pub(crate) kind: Kind,
    descriptor_count: usize,
    /// The epoll instances that watch this object.
    watchers: Vec<ObjectId>,
}

pub(crate) enum Kind {
    /// A socket that neither listens nor connects yet, with its bound address.
    NewSocket(Option<SocketAddrV4>),
    Listener(SocketAddrV4, VecDeque<ObjectId>),
    /// One end of a connection or a pipe.
    Stream(Box<Stream>),
    /// An `eventfd`, and whether it was written to.
    Event(bool),
    Epoll(Epoll),
}

#[derive(Default)]
pub(crate) struct Epoll {
    interests: BTreeMap<ObjectId, Interest>,
    changed: BTreeSet<ObjectId>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Interest {
    pub(crate) events: c_int,
    pub(crate) token: u64,
}

pub(crate) fn is_simulated(descriptor: c_int) -> bool {
    descriptor >= FIRST
}

impl Kernel {
    pub(crate) fn add_object(&mut self, kind: Kind) -> ObjectId {
        self.objects.push(Object { kind, descriptor_count: 0, watchers: Vec::new() });
        self.objects.len() - 1
    }

    pub(crate) fn create(&mut self, kind: Kind) -> c_int {
        let object = self.add_object(kind);
        self.open(object)
    }

    /// Returns a new descriptor of the running process. Numbers are never reused.
    pub(crate) fn open(&mut self, object: ObjectId) -> c_int {
        self.objects[object].descriptor_count += 1;
        self.descriptors.push(Some(Descriptor { object, process: self.threads[self.running].process }));
        FIRST + self.descriptors.len() as c_int - 1
    }

    pub(crate) fn object(&self, descriptor: c_int) -> Result<ObjectId> {
        let entry = self.descriptors.get(descriptor.wrapping_sub(FIRST) as usize).copied().flatten();
        Ok(entry.ok_or(EBADF)?.object)
    }

    pub(crate) fn close(&mut self, descriptor: c_int) -> Result<()> {
        let id = self.object(descriptor)?;
        self.descriptors[(descriptor - FIRST) as usize] = None;
        self.objects[id].descriptor_count -= 1;
        if self.objects[id].descriptor_count == 0 {
            for epoll in self.objects[id].watchers.clone() {
                self.watch(epoll, id, None)?;
            }
            self.close_socket(id);
        }
        Ok(())
    }

    /// Other objects stay open, because another process can still hold the waker of a task.
    pub(crate) fn close_sockets_of(&mut self, process: usize) {
        for index in 0..self.descriptors.len() {
            if let Some(descriptor) = self.descriptors[index]
                && descriptor.process == process
                && matches!(self.objects[descriptor.object].kind, Kind::Stream(_) | Kind::Listener(..))
            {
                self.close(FIRST + index as c_int).expect("the descriptor is open");
            }
        }
    }

    /// Adds, changes or removes an object of an epoll instance.
    pub(crate) fn watch(&mut self, epoll: ObjectId, id: ObjectId, interest: Option<Interest>) -> Result<()> {
        self.objects[id].watchers.retain(|watcher| *watcher != epoll);
        let Kind::Epoll(instance) = &mut self.objects[epoll].kind else { return Err(EINVAL) };
        instance.interests.remove(&id);
        if let Some(interest) = interest {
            instance.interests.insert(id, interest);
            self.objects[id].watchers.push(epoll);
            self.notify(id);
        }
        Ok(())
    }

    /// Wakes the threads that poll this object.
    pub(crate) fn notify(&mut self, id: ObjectId) {
        self.wake(WaitKey::Object(id), usize::MAX);
        for index in 0..self.objects[id].watchers.len() {
            let epoll = self.objects[id].watchers[index];
            if let Kind::Epoll(instance) = &mut self.objects[epoll].kind {
                instance.changed.insert(id);
            }
            self.wake(WaitKey::Object(epoll), 1);
        }
    }

    /// The events of `wanted` that hold now, and errors. `poll` and `epoll` use the same bits.
    pub(crate) fn readiness(&self, id: ObjectId, wanted: c_int) -> c_int {
        let events = match &self.objects[id].kind {
            Kind::Stream(stream) => self.stream_readiness(stream),
            Kind::Listener(_, waiting) if !waiting.is_empty() => EPOLLIN,
            Kind::Event(true) => EPOLLIN,
            Kind::NewSocket(_) | Kind::Listener(..) | Kind::Event(_) | Kind::Epoll(_) => 0,
        };
        events & (wanted | EPOLLERR | EPOLLHUP)
    }

    /// Takes up to `count` events of an epoll instance, in random order.
    pub(crate) fn take_events(&mut self, epoll: ObjectId, count: usize) -> Vec<Interest> {
        let mut ready = Vec::new();
        while ready.len() < count
            && let Kind::Epoll(instance) = &mut self.objects[epoll].kind
            && let Some(id) = instance.changed.pop_first()
        {
            let Some(&Interest { events, token }) = instance.interests.get(&id) else { continue };
            let events = self.readiness(id, events);
            if events != 0 {
                ready.push(Interest { events, token });
            }
        }
        self.random.shuffle(&mut ready);
        ready
    }
}
