//! A copy-on-write part of a state, with a cached fingerprint.

use std::cell::OnceCell;
use std::fmt::Debug;
use std::ops::Deref;
use std::rc::Rc;

use featuregrid_actors::ports::MonotonicTime;

use super::fingerprint::StateFingerprint;

#[derive(Clone, Debug)]
pub(super) struct CopyOnWrite<T>(Rc<(T, OnceCell<StateFingerprint>)>);

impl<T: Clone + Debug> CopyOnWrite<T> {
    pub(super) fn new(part: T) -> Self {
        Self(Rc::new((part, OnceCell::new())))
    }

    /// Unshares the part and clears its fingerprint.
    pub(super) fn make_mut(&mut self) -> &mut T {
        let (part, fingerprint) = Rc::make_mut(&mut self.0);
        *fingerprint = OnceCell::new();
        part
    }

    /// The fingerprint, with times relative to `now`.
    pub(super) fn fingerprint(&self, now: MonotonicTime) -> &StateFingerprint {
        self.0.1.get_or_init(|| StateFingerprint::of(now, &self.0.0))
    }
}

impl<T> Deref for CopyOnWrite<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0.0
    }
}
