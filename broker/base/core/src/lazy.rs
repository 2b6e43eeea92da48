//! State that occupies one pointer until its first change. It keeps idle connections small.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Deref;

/// A type whose default value is a constant.
pub trait Empty: Default + 'static {
    /// Must equal [`Default::default`].
    const EMPTY: &'static Self;
}

/// Dereferences to [`Empty::EMPTY`] until [`Self::to_mut`] allocates the value.
#[derive(Debug, Clone, Default)]
pub struct Lazy<T>(Option<Box<T>>);

impl<T: Default> Lazy<T> {
    /// Allocates the value at the first call.
    #[inline]
    pub fn to_mut(&mut self) -> &mut T {
        self.0.get_or_insert_default()
    }

    /// `None` if the value is not allocated.
    #[inline]
    pub fn get_mut(&mut self) -> Option<&mut T> {
        self.0.as_deref_mut()
    }

    /// Returns the value and frees its allocation.
    pub fn take(&mut self) -> T {
        self.0.take().map(|value| *value).unwrap_or_default()
    }
}

impl<T: Empty> Deref for Lazy<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        self.0.as_deref().unwrap_or(T::EMPTY)
    }
}

impl<T: Empty + PartialEq> PartialEq for Lazy<T> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl<T: Empty + Eq> Eq for Lazy<T> {}

impl<T: 'static> Empty for Vec<T> {
    const EMPTY: &'static Self = &Self::new();
}

impl<T: 'static> Empty for VecDeque<T> {
    const EMPTY: &'static Self = &Self::new();
}

impl<T: 'static> Empty for BTreeSet<T> {
    const EMPTY: &'static Self = &Self::new();
}

impl<K: 'static, V: 'static> Empty for BTreeMap<K, V> {
    const EMPTY: &'static Self = &Self::new();
}
