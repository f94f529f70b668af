//! Finds the records of some keys in the objects of the store. `must_read` tells from an object's name whether it can
//! have such records, and `examine` looks at its content.
//!
//! A *pass* over the store is of one of two kinds. A *rewrite* replaces objects by copies without the records of erased
//! keys. A *search* changes nothing, and also counts *mentions*: occurrences of a key's text in the data of other keys.
//! In this file, "the keys" are those that are erased or searched for.
//!
//! Records are stored in three kinds of objects:
//!
//! - History files.
//! - *Segments* of the logs of tables and derived sources, and *bundles* of several segments.
//! - Files of *imports*, which are past events that a user has uploaded. The imported rows form a partition of their
//!   own. The object key of such a file ends with `Some(first row)`, and that of the import's index with `None`.
//!
//! A derived source *inherits* the records that its parent had before the derived source started. The values looked up
//! for them are stored separately, in *fills*. So a parent's file is also examined for each such source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use featuregrid_actors::decode::{RawRecord, RecordHeaders};
use featuregrid_actors::health::{HourProfiles, ReferenceProfiles};
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::ports::{ListedObject, ObjectKey, ObjectPrefix};
use featuregrid_archive::{ListedHistoryFile, checksums};
use featuregrid_files::event_files::SharedSchemas;
use featuregrid_protocol::bundle::BundleHead;
use featuregrid_protocol::codec;
use featuregrid_protocol::derived::RecordSequence;
use featuregrid_protocol::erasure::rewritten;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::history::HistoryFileName;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::import::{ImportId, ImportIndex};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::table_log::TableSegment;
use featuregrid_protocol::time::{Span, Timestamp};

use crate::aggregates::AggregateSearch;
use crate::fills::SourceFills;
use crate::history_file;
use crate::import_file::{self, ImportFileEraser};
use crate::import_images::WantedImages;
use crate::mentions::MentionSearch;
use crate::parquet_file::StoredParquet;
use crate::records::{self, RecordFinder, RemainsByOffset};
use crate::sink_objects::SinkObjects;
use crate::store::{ObjectReport, PassStore};

/// This long after its time, every node knows an erasure and applies it to the files that it receives for an import.
const ERASURE_KNOWN_AFTER: Span = Span::seconds(120);

pub(crate) struct ObjectExaminer<'a> {
    store: PassStore<'a>,
    /// All plans (compiled definitions) that have been in force.
    history: &'a ActivationHistory,
    /// The plan whose erasures name the keys.
    plan: &'a Arc<Plan>,
    schemas: &'a SharedSchemas,
    /// The state of a search; `None` if the pass rewrites objects.
    pub(crate) search: Option<&'a AggregateSearch<'a>>,
    /// The time to which the ages of the current objects refer.
    pub(crate) listed_at: Timestamp,
    /// The sources whose records can belong to the keys, or must be read for mentions.
    concerned: BTreeSet<SourceId>,
    fills: BTreeMap<SourceId, SourceFills<'a>>,
    /// The sinks seen so far, by name; `None` for a sink whose objects need not be read.
    sinks: BTreeMap<String, Option<SinkObjects<'a>>>,
    /// The index that was read last, which usually describes the next file too.
    import_index: Option<(ObjectKey, Bytes)>,
    /// See [`crate::ErasureFindings::keyless_sources`].
    pub(crate) keyless_sources: BTreeSet<SourceId>,
}

/// The result for the records of one object.
#[derive(Default)]
struct FoundRecords {
    /// What remains of each record of the keys after the erasure.
    replacements: RemainsByOffset,
    /// The other rows from imported columns, if their before image belongs to the keys.
    images: BTreeSet<Offset>,
    mentions: u64,
}

impl<'a> ObjectExaminer<'a> {
    pub(crate) fn new(
        store: PassStore<'a>,
        history: &'a ActivationHistory,
        plan: &'a Arc<Plan>,
        schemas: &'a SharedSchemas,
        search: Option<&'a AggregateSearch<'a>>,
    ) -> Self {
        // `has_erasures` tells whether any record of the source can belong to an erased key, so any partition will do.
        let is_concerned =
            |id: &SourceId| search.is_some() || records::decoder(plan, PartitionId::import(*id)).has_erasures();
        Self {
            store,
            history,
            plan,
            schemas,
            search,
            listed_at: Timestamp::MAX,
            concerned: (0..).map(SourceId).take(plan.sources.len()).filter(is_concerned).collect(),
            fills: BTreeMap::new(),
            sinks: BTreeMap::new(),
            import_index: None,
            keyless_sources: BTreeSet::new(),
        }
    }

    fn mentions(&self) -> Option<&'a MentionSearch> {
        self.search.map(|search| &search.mentions)
    }

    /// The history folders of the sources that neither have the keys nor pass their records on to a source with them.
    pub(crate) fn unconcerned_folders(&self) -> Vec<ObjectPrefix> {
        let roots: BTreeSet<SourceId> = self.concerned.iter().map(|id| self.plan.sources.root_source(*id)).collect();
        let sources = self.plan.sources.stored();
        let unconcerned = sources.filter(|(id, _)| !self.concerned.contains(id) && !roots.contains(id));
        unconcerned.map(|(_, source)| ObjectPrefix::history_of(source.stored_name())).collect()
    }

    /// Whether an object that begins at this offset can have a record of the keys, or must be read for mentions.
    fn is_concerned(&self, partition: PartitionId, first: Offset) -> bool {
        // Only records from before the erasure are erased. Without a known time, the earliest is assumed.
        self.plan.erasure_rules().may_erase(partition, first, Timestamp::MIN)
            && self.concerned.contains(&partition.source())
    }

    /// The derived partitions that inherit records from the parent's object at `first`, each with the offset at which
    /// its own records start.
    fn inheriting(&self, parent: PartitionId, first: Offset) -> BTreeMap<PartitionId, Offset> {
        let is_child =
            |id: &&SourceId| self.plan.sources.derived(**id).is_some_and(|derived| derived.parent == parent.source());
        let mut starts = BTreeMap::new();
        for &child in self.fills.keys().filter(is_child) {
            let Some(source) = self.history.latest().plan.source(child) else { continue };
            let partition = parent.in_source(child);
            // A derived source inherits all imported rows of its parent.
            let start = if parent.is_import() { Offset::MAX } else { source.past.derived.start_of(partition).next };
            if first < start && self.is_concerned(partition, first) {
                starts.insert(partition, start);
            }
        }
        starts
    }

    /// Whether the object that begins at `first` concerns its own source or a source that inherits its records.
    fn concerns_own_or_derived(&self, partition: PartitionId, first: Offset) -> bool {
        self.is_concerned(partition, first) || !self.inheriting(partition, first).is_empty()
    }

    /// Registers the index or a block of a fill, if its source can be affected.
    pub(crate) fn note_fill(&mut self, key: &ObjectKey) -> anyhow::Result<()> {
        let (ObjectKey::FillIndex(name, _) | ObjectKey::LookupBlock(name, _)) = key else { return Ok(()) };
        // The key of a fill names no partition or offset. The first imported row stands for the earliest record that
        // the source can have.
        let is_concerned =
            |id: &SourceId| self.fills.contains_key(id) || self.is_concerned(PartitionId::import(*id), 0);
        let Some(source) = self.plan.sources.id_of_stored(name).filter(is_concerned) else { return Ok(()) };

        let in_force = self.history.latest().plan.source(source).and_then(|source| source.past.derived.fill);
        let fills = self.fills.entry(source).or_insert_with(|| SourceFills::new(self.store, name));
        match *key {
            ObjectKey::FillIndex(_, entry) => fills.add_index(entry, in_force == Some(entry)),
            ObjectKey::LookupBlock(_, block) => fills.add_block(block),
            _ => Ok(()),
        }
    }

    fn sink(&mut self, name: &str) -> Option<&SinkObjects<'a>> {
        let mentions = self.mentions();
        let new = || SinkObjects::new(self.plan, self.history, name, mentions);
        self.sinks.entry(name.to_owned()).or_insert_with(new).as_ref()
    }

    /// Whether [`Self::examine`] needs the content of this object.
    pub(crate) fn must_read(&mut self, key: &ObjectKey) -> anyhow::Result<bool> {
        Ok(match key {
            ObjectKey::History(name) => {
                self.partition_of(name)?.is_some_and(|partition| self.concerns_own_or_derived(partition, name.from))
            }
            ObjectKey::Import(name, _, Some(first)) => self
                .source(name)?
                .is_some_and(|source| self.concerns_own_or_derived(PartitionId::import(source), *first)),
            ObjectKey::Segment(source, first) => self.is_concerned(PartitionId::of_table(*source), *first),
            ObjectKey::DerivedSegment(partition, first) => self.is_concerned(*partition, *first),
            ObjectKey::Bundle(source, _) => self.concerned.contains(source),
            ObjectKey::SinkFile(name, path) => path.ends_with(".parquet") && self.sink(name).is_some(),
            ObjectKey::SinkDeadLetters(name, _) => self.sink(name).is_some(),
            ObjectKey::LookupBlock(..) | ObjectKey::Health(..) | ObjectKey::HealthReference => self.search.is_some(),
            _ => false,
        })
    }

    /// Finds the records of the keys in one object. A rewrite erases the matching fill entries immediately, but the
    /// caller must store the replacement of the object itself.
    pub(crate) fn examine(&mut self, object: &ListedObject, content: Bytes) -> anyhow::Result<ObjectReport> {
        match (&object.key, self.search) {
            (ObjectKey::History(name), _) => self.history_file(name, content),
            (ObjectKey::Import(source, id, Some(first)), _) => self.import_file(object, source, *id, *first, &content),
            (ObjectKey::Segment(source, first), _) => self.segment(PartitionId::of_table(*source), *first, &content),
            (ObjectKey::DerivedSegment(partition, first), _) => self.segment(*partition, *first, &content),
            (ObjectKey::Bundle(source, _), _) => self.bundle(*source, &content),
            (ObjectKey::SinkFile(name, _), _) if let Some(sink) = self.sink(name) => sink.file(content),
            (ObjectKey::SinkDeadLetters(name, _), _) if let Some(sink) = self.sink(name) => sink.dead_letters(&content),
            (ObjectKey::LookupBlock(name, id), Some(search)) => {
                let fills = self.plan.sources.id_of_stored(name).and_then(|source| self.fills.get_mut(&source));
                fills.context("the definitions lack its source")?.search(*id, &content, &search.mentions)
            }
            (ObjectKey::Health(..), Some(search)) => search.profiles::<HourProfiles>(&content),
            (ObjectKey::HealthReference, Some(search)) => search.profiles::<ReferenceProfiles>(&content),
            _ => Ok(ObjectReport::default()),
        }
    }

    /// A part of a snapshot is only searched. It is read block by block, because it may not fit into memory.
    pub(crate) fn search_part(&self, part: &ListedObject) -> anyhow::Result<ObjectReport> {
        self.search.map_or(Ok(ObjectReport::default()), |search| search.part(self.store, self.schemas, part))
    }

    fn partition_of(&self, file: &HistoryFileName) -> anyhow::Result<Option<PartitionId>> {
        Ok(self.source(&file.source)?.and_then(|source| PartitionId::of(source, file.partition)))
    }

    /// The id of a source; `None` if the source was added after the erasure, and so has never stored the erased
    /// records.
    fn source(&self, name: &str) -> anyhow::Result<Option<SourceId>> {
        // A source that even the latest plan lacks is an error.
        self.history.latest().plan.sources.id_of_stored(name).context("the definitions lack its source")?;
        Ok(self.plan.sources.id_of_stored(name))
    }

    /// `self.plan`, with the record formats that were in force at `offset`.
    fn plan_at(&self, partition: PartitionId, offset: Offset) -> Arc<Plan> {
        Arc::new(self.plan.as_under(self.history.plan_at(partition, offset)))
    }

    /// Calls `read` to pass an object's records to a finder: first for each derived source that inherits them, and last
    /// for their own source, whose result is returned. Fill entries are erased before the records, because without the
    /// records a search could not tell whose they are.
    fn find(
        &mut self,
        plan: &Arc<Plan>,
        partition: PartitionId,
        import: Option<ImportId>,
        first: Offset,
        read: impl Fn(&mut RecordFinder<'_, '_>) -> anyhow::Result<()>,
    ) -> anyhow::Result<FoundRecords> {
        let inheriting = self.inheriting(partition, first).into_iter().map(|(derived, start)| (derived, Some(start)));
        let mut found = FoundRecords::default();
        for (examined, inherited_until) in inheriting.chain([(partition, None)]) {
            let mut finder = RecordFinder::new(plan, examined, self.schemas);
            finder.search = self.mentions();
            finder.fills = self.fills.get_mut(&examined.source());
            if let Some(import) = import {
                finder.sequence = RecordSequence::Import(import);
            }
            finder.inherited_until = inherited_until;
            read(&mut finder)?;
            if finder.has_keyless_record {
                self.keyless_sources.insert(examined.source());
            }

            let is_rewrite = finder.search.is_none();
            if is_rewrite && let Some(fills) = finder.fills {
                fills.erase_found()?;
            }
            // Only the last result, for the object's own source, is needed. The earlier rounds serve to find fill
            // entries.
            found = FoundRecords { replacements: finder.found, images: BTreeSet::new(), mentions: finder.mentions };
        }
        Ok(found)
    }

    /// Builds the report for an object. `encode` is called only if the object must be replaced.
    fn report(
        &self,
        FoundRecords { replacements, images, mentions }: FoundRecords,
        encode: impl FnOnce(RemainsByOffset) -> anyhow::Result<Vec<u8>>,
    ) -> anyhow::Result<ObjectReport> {
        let found = (replacements.len() + images.len()) as u64;
        let is_rewrite = self.search.is_none();
        let replacement = if is_rewrite && found > 0 { Some(encode(replacements)?) } else { None };
        Ok(ObjectReport { found, mentions, replacement })
    }

    fn history_file(&mut self, name: &HistoryFileName, content: Bytes) -> anyhow::Result<ObjectReport> {
        let Some(partition) = self.partition_of(name)? else { return Ok(ObjectReport::default()) };
        let plan = self.plan_at(partition, name.from);
        let listed = ListedHistoryFile { name: name.clone(), bytes: content.len() as u64 };
        let file = listed.check(self.store.objects, content)?;

        let found = self.find(&plan, partition, None, name.from, |finder| {
            file.clone().for_each_block(&plan, finder.source(), |block| block.read(0..block.row_count(), finder))
        })?;
        let as_written = self.history.plan_at(partition, name.from).source(partition.source());
        let before_readers = as_written.into_iter().flat_map(|source| source.before_readers());
        let before_columns = Vec::from_iter(before_readers.map(|field| field.name.as_str()));
        self.report(found, |replacements| history_file::rewrite(file.content, &replacements, &before_columns))
    }

    fn segment(&mut self, partition: PartitionId, first: Offset, content: &[u8]) -> anyhow::Result<ObjectReport> {
        let mut segment = TableSegment::decode(content)?;

        // The definitions may have changed within the segment, so each interval is decoded under its own plan.
        let mut all = FoundRecords::default();
        let mut from = first;
        while from < segment.head.end {
            let until = self.history.next_switch(partition, from).map_or(Offset::MAX, |(at, _)| at);
            let found = self.find(&self.plan_at(partition, from), partition, None, from, |finder| {
                let mut records = segment.records_from(from).take_while(|(place, _)| place.offset < until);
                records.try_for_each(|(place, record)| finder.logged(&RawRecord::at(place, record)))
            })?;
            all.replacements.extend(found.replacements);
            all.mentions += found.mentions;
            from = until;
        }

        // An enriched record carries looked-up values or the row that it replaced. Such a record also contributed to
        // other entities, and its replacement would contribute differently. The header `REWRITTEN` keeps a replica from
        // building its state from the replacement.
        let feeds_others = self.plan.source(partition.source()).is_some_and(|source| source.has_enriched_records());
        self.report(all, |mut replacements| {
            if feeds_others {
                for record in replacements.values_mut() {
                    record.add_header(RecordHeaders::REWRITTEN, "");
                }
            }
            let records =
                segment.records_from(0).map(|(at, old)| replacements.remove(&at.offset).unwrap_or_else(|| old.clone()));
            segment.records = records.collect();
            Ok(segment.encode(FormatLevel::ERASURES)?)
        })
    }

    fn bundle(&mut self, source: SourceId, content: &[u8]) -> anyhow::Result<ObjectReport> {
        let BundleHead { index, segments } = BundleHead::decode(content)?;
        let mut all = ObjectReport::default();
        let mut stored = BTreeMap::new();
        let mut replaced = BTreeMap::new();
        for segment in segments {
            let encoded = segment.within(content)?;
            stored.insert(segment.partition, encoded);
            let partition = PartitionId::of(source, segment.partition).context("it has an impossible partition")?;
            if self.is_concerned(partition, segment.offsets.start) {
                let report = self.segment(partition, segment.offsets.start, encoded)?;
                all.found += report.found;
                all.mentions += report.mentions;
                replaced.extend(report.replacement.map(|replacement| (segment.partition, replacement)));
            }
        }

        if !replaced.is_empty() {
            let segment_of = |partition| replaced.get(&partition).map_or(stored[&partition], Vec::as_slice);
            all.replacement = Some(index.encode(segment_of)?);
        }
        Ok(all)
    }

    fn import_file(
        &mut self,
        object: &ListedObject,
        name: &str,
        id: ImportId,
        first: Offset,
        content: &[u8],
    ) -> anyhow::Result<ObjectReport> {
        let Some(source) = self.source(name)? else {
            return Ok(ObjectReport::default());
        };
        let import_plan = plan_of_import(self.history, source, id);

        let Some(index) = self.read_import_index(name, id)? else {
            return self.without_index(object, import_plan.is_some());
        };
        let listed = index.files.iter().find(|file| file.first_row == first).context("its index lacks it")?;

        let plan = &Arc::new(self.plan.as_under(import_plan.unwrap_or(self.plan)));
        let eraser = ImportFileEraser { plan, source, tables: &index.tables, schemas: self.schemas };
        ensure!(rewritten::has_checksum(content, listed.checksum), "its checksum is wrong");
        let block = eraser.open(first, content)?;
        let mut found = self.find(plan, PartitionId::import(source), Some(id), first, |finder| {
            let rows = 0..block.row_count();
            if finder.source() == source {
                return block.read(rows, finder);
            }
            // The finder belongs to a derived source that inherits the rows, so the file is reopened for that source.
            let derived_eraser = ImportFileEraser { source: finder.source(), ..eraser };
            derived_eraser.open(first, content)?.read(rows, finder)
        })?;

        let wanted = if self.search.is_some() { WantedImages::All } else { WantedImages::Removable };
        let mut images = eraser.find_images(&block, first, content, wanted)?;
        images.retain(|row| !found.replacements.contains_key(row));

        // A row from a tabular file also stores the cells that no field reads, and these may mention a key.
        if let Some(search) = self.mentions() {
            let is_found = |row: Offset| found.replacements.contains_key(&row) || images.contains(&row);
            let others = (0..block.row_count()).filter(|row| !is_found(first + *row as Offset));
            found.mentions +=
                others.filter(|row| block.cells(*row).into_iter().any(|cell| search.is_in_cell(cell))).count() as u64;
        }
        found.images.clone_from(&images);
        self.report(found, |replacements| import_file::encode(content, &block, &replacements, &images))
    }

    /// The index of an import, or `None` if the store lacks it. Consecutive calls for one index fetch it a single time.
    fn read_import_index(&mut self, name: &str, id: ImportId) -> anyhow::Result<Option<ImportIndex>> {
        let index_key = ObjectKey::Import(name.to_owned(), id, None);
        if self.import_index.as_ref().is_none_or(|(key, _)| *key != index_key) {
            self.import_index = self.store.get(&index_key, None)?.map(|index| (index_key.clone(), index));
        }
        let Some((_, index_bytes)) = &self.import_index else { return Ok(None) };
        let index: ImportIndex = codec::decode(index_bytes).map_err(|error| self.store.damaged(&index_key, error))?;
        Ok(Some(index))
    }

    /// Handles an import file that is unreadable because its index, which has the column names, is missing.
    /// `was_in_force` tells whether any definitions have used the import.
    fn without_index(&self, object: &ListedObject, was_in_force: bool) -> anyhow::Result<ObjectReport> {
        if was_in_force || self.search.is_some() {
            // The whole import may have been deleted since the listing. `update` reads the file again and returns an
            // empty report if it is gone. Only a file that still exists reaches the closure, and is an error.
            return self.store.update(&object.key, |_| bail!("the index of its import is gone, or is not written yet"));
        }

        // The file belongs to an unfinished upload. If it was written before every node knew the erasure, it may have
        // erased records. Deleting it is safe, since the upload can be repeated.
        let written = self.listed_at - object.age;
        if self.plan.erasures.all().last().is_some_and(|last| written < last.request.time + ERASURE_KNOWN_AFTER) {
            self.store.delete(&object.key)?;
        }
        Ok(ObjectReport::default())
    }
}

/// The first definitions that have read an import.
fn plan_of_import(history: &ActivationHistory, source: SourceId, id: ImportId) -> Option<&Plan> {
    let mut plans = history.iter().flat_map(|activation| {
        let backfill_target = activation.plan.backfill().map(|backfill| &backfill.target);
        [&*activation.plan].into_iter().chain(backfill_target)
    });
    plans.find(|plan| {
        let import = plan.source(source).and_then(|source| source.past.import.as_ref());
        import.is_some_and(|import| import.intervals().any(|interval| interval.id == id))
    })
}

/// Whether the changed content of a write-once object can be the result of an erasure, as opposed to damage.
#[must_use]
pub fn is_valid_replacement(key: &ObjectKey, content: &Arc<[u8]>) -> bool {
    let content = Bytes::from_owner(Arc::clone(content));
    match key {
        ObjectKey::History(name) => {
            checksums::check_file(&content).is_ok_and(|footer| footer.from.start() == name.start())
        }
        ObjectKey::Import(..) | ObjectKey::LookupBlock(..) => rewritten::unseal(&content).is_some(),
        ObjectKey::Segment(_, first) | ObjectKey::DerivedSegment(_, first) => {
            TableSegment::decode(&content).is_ok_and(|segment| segment.head.first == *first)
        }
        ObjectKey::Bundle(..) => BundleHead::decode(&content).is_ok_and(|head| {
            head.segments.iter().all(|segment| segment.within(&content).and_then(TableSegment::decode).is_ok())
        }),
        ObjectKey::SinkFile(..) => {
            StoredParquet::open(content).and_then(|file| file.batches()?.try_for_each(|batch| batch.map(drop))).is_ok()
        }
        _ => false,
    }
}
