//! A copy-on-write part of a state, with a cached fingerprint.

use std::cell::OnceCell;
use std::fmt::Debug;
use std::ops::Deref;
use std::rc::Rc;

use featuregrid_actors::ports::MonotonicTime;

use super::likeness::Likeness;

#[derive(Clone, Debug)]
pub(super) struct Shared<T>(Rc<(T, OnceCell<Likeness>)>);

impl<T: Clone + Debug> Shared<T> {
    pub(super) fn new(part: T) -> Self {
        Self(Rc::new((part, OnceCell::new())))
    }

    /// Unshares the part and clears its fingerprint.
    pub(super) fn change(&mut self) -> &mut T {
        let (part, likeness) = Rc::make_mut(&mut self.0);
        *likeness = OnceCell::new();
        part
    }

    /// The fingerprint, with times relative to `now`.
    pub(super) fn likeness(&self, now: MonotonicTime) -> &Likeness {
        self.0.1.get_or_init(|| Likeness::of(now, &self.0.0))
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0.0
    }
}
