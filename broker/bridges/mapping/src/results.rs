//! The results of one message.

use crate::KafkaRecord;
use bytes::Bytes;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use tidemill_core::message::Message;

/// A single result needs no allocation.
#[derive(Debug)]
pub enum Results<T> {
    One(T),
    Several(Vec<T>),
}

/// A result for any kind of target.
pub trait Output {
    /// Sets the index of its item, and returns its message.
    fn edit(&mut self, item: Option<u16>) -> &mut Message;

    /// Its approximate size in bytes.
    fn size(&self) -> usize;
}

pub(crate) fn replace_payload(message: &mut Message, payload: Bytes, is_json: bool) {
    message.payload = payload;
    if is_json || message.properties.is_some() {
        let properties = message.properties.get_or_insert_default();
        properties.payload_is_utf8 = None;
        properties.content_type = is_json.then(|| bytestring::ByteString::from_static("application/json"));
    }
}

impl Output for Message {
    fn edit(&mut self, _: Option<u16>) -> &mut Message {
        self
    }

    fn size(&self) -> usize {
        self.held_bytes()
    }
}

impl Output for KafkaRecord {
    fn edit(&mut self, item: Option<u16>) -> &mut Message {
        self.item = item;
        Arc::make_mut(&mut self.message)
    }

    fn size(&self) -> usize {
        self.bytes().max(self.message.held_bytes())
    }
}

impl<T> Deref for Results<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        match self {
            Self::One(one) => std::slice::from_ref(one),
            Self::Several(all) => all,
        }
    }
}

impl<T> DerefMut for Results<T> {
    fn deref_mut(&mut self) -> &mut [T] {
        match self {
            Self::One(one) => std::slice::from_mut(one),
            Self::Several(all) => all,
        }
    }
}

impl<T> IntoIterator for Results<T> {
    type Item = T;
    type IntoIter = std::iter::Chain<std::option::IntoIter<T>, std::vec::IntoIter<T>>;

    fn into_iter(self) -> Self::IntoIter {
        match self {
            Self::One(one) => Some(one).into_iter().chain(Vec::new()),
            Self::Several(all) => None.into_iter().chain(all),
        }
    }
}
