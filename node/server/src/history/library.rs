//! The event history as it is read: which files there are, and their bytes. Knows no column.

use std::sync::Arc;

use anyhow::{Context, bail};
use bytes::Bytes;
use featuregrid_actors::ports::{Key, Prefix};
use featuregrid_protocol::history::{Contents, FileName};
use tokio::runtime::{Builder, Runtime};

use super::chain::contents;
use crate::object_store::object::ObjectStore;
use crate::object_store::open::open;
use crate::object_store::read::{try_get, try_list};
use crate::object_store::settings::StoreSettings;

/// A read that the store did not answer is repeated so often: a training set is made of thousands.
const TRIES: usize = 5;

/// The history in one store, for who has no runtime: each call waits.
#[derive(Debug)]
pub struct Library {
    store: Arc<dyn ObjectStore>,
    runtime: Runtime,
}

impl Library {
    /// That of a configured store. Not to be called within a runtime.
    ///
    /// # Errors
    /// When the store cannot be used.
    pub fn open(settings: &StoreSettings) -> anyhow::Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().context("starting threads")?;
        Ok(Self { store: runtime.block_on(open(settings))?, runtime })
    }

    /// Where it is.
    #[must_use]
    pub fn place(&self) -> String {
        self.store.place()
    }

    /// The store itself, and what waits for it.
    #[must_use]
    pub fn store(&self) -> (&Arc<dyn ObjectStore>, &Runtime) {
        (&self.store, &self.runtime)
    }

    /// The files of a source, partition by partition in order of offset.
    ///
    /// # Errors
    /// When the store does not answer.
    pub fn files(&self, source: &str) -> anyhow::Result<Vec<FileName>> {
        let listed = self.ask(|| try_list(&*self.store, Prefix::History))?;
        let names = listed.into_iter().filter_map(|listed| match listed.key {
            Key::History(name) if name.source == source => Some(name),
            _ => None,
        });
        let mut names: Vec<FileName> = names.collect();
        names.sort_by_key(|name| (name.partition, name.from, name.day));
        Ok(names)
    }

    /// A file, and what it says of itself.
    ///
    /// # Errors
    /// When the store does not answer, or the file is damaged or gone.
    pub fn file(&self, name: &FileName) -> anyhow::Result<(Bytes, Contents)> {
        let key = Key::History(name.clone());
        let found = self.ask(|| try_get(&*self.store, &key, None))?;
        let place = || format!("{key} in {}", self.place());
        let Some(object) = found else { bail!("{} was deleted during the read; try again", place()) };
        let bytes = Bytes::from_owner(object.bytes);
        let contents = contents(bytes.clone()).map_err(anyhow::Error::msg).with_context(place)?;
        Ok((bytes, contents))
    }

    fn ask<T, A: Future<Output = Option<T>>>(&self, question: impl Fn() -> A) -> anyhow::Result<T> {
        for _ in 0..TRIES {
            if let Some(answer) = self.runtime.block_on(question()) {
                return Ok(answer);
            }
        }
        bail!("{} does not answer; check it, then try again", self.place())
    }
}
