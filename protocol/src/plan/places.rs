//! Which objects have first declared each topic and each path of files.
//!
//! A *place* is where an object reads or writes its records. Several objects may use one place, and each shows only its
//! declared fields. The raw records belong to the object that was there first, so a later object can neither gain
//! access to them nor take it away. See `docs/reference/access.md`.

use std::collections::BTreeSet;
use std::fmt;

use super::sink::SinkDestination;
use super::{ObjectKind, ObjectScope, Plan, SourcePlan};
use crate::diagnostics::errors::quoted;
use crate::ids::ControlIndex;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataPlace {
    Topic(String),
    /// The connection, and the steps of the path.
    Files(Vec<String>),
}

impl DataPlace {
    /// `path` has the form `CONNECTION/PATH`.
    #[must_use]
    pub fn files(path: &str) -> Self {
        Self::Files(path.split('/').filter(|step| !["", "."].contains(step)).map(str::to_owned).collect())
    }

    /// A derived source has the topic of its parent.
    #[must_use]
    pub fn of_source(source: &SourcePlan) -> Self {
        match source.files() {
            Some(files) => Self::files(&format!("{}/{}", files.connection, files.path)),
            None => Self::Topic(source.topic.clone()),
        }
    }

    fn contains(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Files(folder), Self::Files(path)) => path.starts_with(folder),
            _ => self == other,
        }
    }

    /// The part that lies in both places.
    fn intersection<'p>(&'p self, other: &'p Self) -> Option<&'p Self> {
        if self.contains(other) { Some(other) } else { other.contains(self).then_some(self) }
    }

    /// The `only` of a grant for this place.
    #[must_use]
    pub fn as_grant(&self) -> String {
        match self {
            Self::Topic(topic) => format!("only: {{ topics: {topic} }}"),
            Self::Files(steps) => format!("only: {{ paths: {} }}", steps.join("/")),
        }
    }
}

impl fmt::Display for DataPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic(topic) => write!(f, "topic {}", quoted(topic)),
            Self::Files(steps) => write!(f, "the files {}", quoted(&steps.join("/"))),
        }
    }
}

/// The places that a grant lists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlaceScope {
    /// A name that ends with `*` stands for all topics that begin with the rest.
    pub topics: BTreeSet<String>,
    /// Each has the form `CONNECTION/PATH`, and includes everything below it.
    pub paths: BTreeSet<String>,
}

impl PlaceScope {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty() && self.paths.is_empty()
    }

    pub fn extend(&mut self, other: &Self) {
        self.topics.extend(other.topics.iter().cloned());
        self.paths.extend(other.paths.iter().cloned());
    }

    #[must_use]
    pub fn covers(&self, place: &DataPlace) -> bool {
        match place {
            DataPlace::Topic(topic) => self.topics.iter().any(|listed| match listed.strip_suffix('*') {
                Some(prefix) => topic.starts_with(prefix),
                None => listed == topic,
            }),
            DataPlace::Files(_) => self.paths.iter().any(|listed| DataPlace::files(listed).contains(place)),
        }
    }
}

impl fmt::Display for PlaceScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topics = self.topics.iter().map(|topic| format!("topic `{topic}`"));
        let paths = self.paths.iter().map(|path| format!("path `{path}`"));
        f.write_str(&topics.chain(paths).collect::<Vec<_>>().join(", "))
    }
}

/// The kinds of objects that have a place. Of two that were declared together, the earlier variant counts as first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum UserKind {
    Sink,
    Events,
    ChangingRows,
    Table,
}

/// An object that reads or writes a place.
#[derive(Clone, Debug, PartialEq, Eq)]
struct PlaceUser {
    kind: UserKind,
    name: String,
    owner: String,
    place: DataPlace,
    /// The entry since which the object has had its place, and its kind at that time. The lowest rank is first.
    rank: (ControlIndex, UserKind),
}

impl PlaceUser {
    fn all(plan: &Plan) -> Vec<Self> {
        let user = |kind, namespace, name: &str, place| {
            let owner = plan.metadata.owner(namespace, name).to_owned();
            Self { kind, name: name.to_owned(), owner, place, rank: (plan.index, kind) }
        };

        let mut users = Vec::new();
        for (_, source) in plan.sources.followed() {
            if source.is_derived() || source.past.is_pending {
                continue;
            }
            let rows = if source.has_row_key() { UserKind::ChangingRows } else { UserKind::Table };
            let kind = if source.has_table_log() { rows } else { UserKind::Events };
            users.push(user(kind, ObjectKind::Source, &source.name, DataPlace::of_source(source)));
        }
        for sink in &plan.sinks {
            if let SinkDestination::Kafka(kafka) = &sink.destination {
                users.push(user(UserKind::Sink, ObjectKind::Sink, &sink.name, DataPlace::Topic(kafka.topic.clone())));
            }
        }
        users
    }

    fn is_same(&self, other: &Self) -> bool {
        (self.kind, &self.name, &self.place) == (other.kind, &other.name, &other.place)
    }

    fn is_covered(&self, scope: &ObjectScope) -> bool {
        let is_listed = match self.kind {
            UserKind::Sink => false,
            UserKind::Events | UserKind::ChangingRows => scope.sources.contains(&self.name),
            UserKind::Table => scope.sources.contains(&self.name) || scope.views.contains(&self.name),
        };
        is_listed || scope.owners.contains(&self.owner)
    }
}

impl fmt::Display for PlaceUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = match self.kind {
            UserKind::Sink => "sink",
            UserKind::Events | UserKind::ChangingRows => "source",
            UserKind::Table => "table",
        };
        write!(f, "{noun} `{}`", self.name)
    }
}

/// The objects in force that have a place, ranked by the time at which they declared it.
#[derive(Clone, Debug, Default)]
pub struct DeclaredPlaces {
    users: Vec<PlaceUser>,
}

impl DeclaredPlaces {
    /// `history` has all plans of the cluster, oldest first.
    pub fn of<'p>(history: impl IntoIterator<Item = &'p Plan>) -> Self {
        history.into_iter().fold(Self::default(), |places, plan| places.after(plan))
    }

    fn after(self, plan: &Plan) -> Self {
        let mut users = PlaceUser::all(plan);
        let mut removed = Vec::new();
        for earlier in self.users {
            match users.iter_mut().find(|user| user.is_same(&earlier)) {
                Some(user) => user.rank = earlier.rank,
                None => removed.push(earlier),
            }
        }

        // A team that renames or removes an object keeps its rank, as long as it has another object in that place.
        for earlier in removed {
            let heirs = users.iter_mut().filter(|user| user.place == earlier.place && user.owner == earlier.owner);
            if let Some(heir) = heirs.min_by_key(|user| user.rank) {
                heir.rank = heir.rank.min(earlier.rank);
            }
        }
        Self { users }
    }

    /// For each part of `place` that is in use, the objects that have declared it first. There are several if they were
    /// declared together.
    fn first_users<'s>(&'s self, place: &'s DataPlace) -> impl Iterator<Item = Vec<&'s PlaceUser>> {
        let parts = self.users.iter().filter_map(|user| user.place.intersection(place));
        parts.map(|part| {
            let users = self.users.iter().filter(|user| user.place.contains(part));
            let first = users.clone().map(|user| user.rank).min();
            users.filter(|user| Some(user.rank) == first).collect()
        })
    }

    /// Whether the objects in `scope` give the right to see all raw records of `place`.
    #[must_use]
    pub fn opens(&self, place: &DataPlace, scope: &ObjectScope) -> bool {
        self.first_users(place).all(|first| first.iter().any(|user| user.is_covered(scope)))
    }

    /// Whether the objects in `scope` give the right to append to `place`, which changes all objects that read it.
    #[must_use]
    pub fn admits(&self, place: &DataPlace, scope: &ObjectScope) -> bool {
        self.first_users(place).flatten().all(|user| user.is_covered(scope))
    }
}

/// What decides whether a caller with a limited `define` may name a place.
#[derive(Clone, Copy, Debug)]
pub struct PlaceRights<'r> {
    pub declared: &'r DeclaredPlaces,
    /// The objects that the caller may define.
    pub define: &'r ObjectScope,
    /// The places in the caller's grants of `define`. If there are any, it may name no others, apart from `shared`.
    pub allowed: &'r PlaceScope,
    /// The places in its grants of `read`, whose raw records it may see.
    pub shared: &'r PlaceScope,
}

impl PlaceRights<'_> {
    /// Checks that a source or a table may read `place`. The refusal continues the sentence "IDENTITY may not".
    pub fn check_reader(self, place: &DataPlace, reader: impl fmt::Display) -> Result<(), String> {
        if self.shared.covers(place) {
            return Ok(());
        }
        if self.declared.opens(place, self.define) {
            return self.check_allowed(place, &reader);
        }
        Err(format!(
            "use {place} for {reader}, because another owner's object declared it first; ask for a grant of `read` with `{}`",
            place.as_grant()
        ))
    }

    /// Checks that a sink may write to `place`.
    pub fn check_writer(self, place: &DataPlace, sink: impl fmt::Display) -> Result<(), String> {
        self.check_allowed(place, &sink)?;
        match self.declared.admits(place, self.define) {
            true => Ok(()),
            false => Err(format!("use {place} for {sink}, because another owner's object declared it first")),
        }
    }

    fn check_allowed(self, place: &DataPlace, object: impl fmt::Display) -> Result<(), String> {
        if self.allowed.is_empty() || self.allowed.covers(place) {
            return Ok(());
        }
        Err(format!("use {place} for {object}; its grant of `define` is for {}", self.allowed))
    }

    /// The refusals that the caller would get for its objects in force if it changed them.
    pub fn refusals(self) -> impl Iterator<Item = String> {
        let own = self.declared.users.iter().filter(move |user| user.is_covered(self.define));
        own.filter_map(move |user| match user.kind == UserKind::Sink {
            true => self.check_writer(&user.place, user).err(),
            false => self.check_reader(&user.place, user).err(),
        })
    }
}
