//! Evaluates the declarations of the tables. A query reads only the tables, the records and the fields that it needs.

use core::ops::RangeInclusive;

use corral_model::{
    Entry as _, NetworkId, NetworkSpec, Resource, ResourceId, Rule, SecurityGroup, Table, World,
};
use uuid::Uuid;

use super::key::{Case, Key};
use super::record::{Id, Kind, OnDelete, Record};

/// One statement about a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fact<'w> {
    Exists,
    Holds(Key<'w>),
    Refers(Id, OnDelete),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    Everything,
    Existence,
    Keys,
    /// The references that never dangle, optionally to one kind of record.
    Dependencies(Option<Kind>),
    /// The references to one kind of record that affect its deletion.
    Uses(Kind),
}

/// A selection of facts. A field that is `None` selects all records.
#[derive(Clone, Copy)]
pub(super) struct Query<'w> {
    pub(super) wanted: Wanted,
    pub(super) kind: Option<Kind>,
    pub(super) uuid: Option<Uuid>,
    /// The network whose rules and ACLs are read.
    pub(super) network: Option<NetworkId>,
    /// A name in any ASCII case. Tables skip the other records before they compute any fact.
    pub(super) name: Option<&'w str>,
}

impl Query<'_> {
    pub(super) const fn new(wanted: Wanted) -> Self {
        Self { wanted, kind: None, uuid: None, network: None, name: None }
    }

    /// Returns the IDs to read of one kind of record.
    fn ids<I: ResourceId>(self, kind: Kind) -> Option<RangeInclusive<I>> {
        self.kind.is_none_or(|it| it == kind).then(|| one_or_all(self.uuid))
    }
}

fn one_or_all<I: ResourceId>(id: Option<Uuid>) -> RangeInclusive<I> {
    id.unwrap_or(Uuid::nil()).into()..=id.unwrap_or(Uuid::max()).into()
}

/// A record, as a declaration sees it.
pub(super) struct Item<'w, Spec, Status = ()> {
    pub(super) record: Record<'w>,
    pub(super) spec: &'w Spec,
    pub(super) status: Option<&'w Status>,
}

impl<Spec, Status> Item<'_, Spec, Status> {
    pub(super) fn id<I: ResourceId>(&self) -> I {
        self.record.id.uuid.into()
    }
}

/// The state of a running query.
pub(super) struct Reader<'f, 'w> {
    pub(super) query: Query<'w>,
    pub(super) each: &'f mut dyn FnMut(Record<'w>, Fact<'w>),
    /// Whether a table has declared a reference of the wanted kind, even if no record has one.
    pub(super) has_declaration: bool,
}

impl<'f, 'w> Reader<'f, 'w> {
    pub(super) fn table<'r, R: Resource>(
        &'r mut self,
        kind: Kind,
        table: &'w Table<R>,
        name: fn(&R::Spec) -> &str,
    ) -> Declaration<'r, 'f, 'w, impl Iterator<Item = Item<'w, R::Spec, R::Status>> + Clone + use<'w, R>>
    {
        let entries = self.query.ids::<R::Id>(kind).map(|ids| table.range(ids)).unwrap_or_default();
        let wanted = self.query.name;
        let items = entries.filter_map(move |(&id, entry)| {
            let spec = &entry
                .spec()
                .filter(|it| wanted.is_none_or(|wanted| name(it).eq_ignore_ascii_case(wanted)))?
                .record;
            let id = Id { kind, uuid: id.into(), network: None };
            let record = Record { id, name: name(spec), path: |zone, id| R::path(zone, id.uuid.into()) };
            Some(Item { record, spec, status: entry.status().map(|it| &it.record) })
        });
        Declaration { reader: self, items }
    }

    pub(super) fn rules<'r>(
        &'r mut self,
        kind: Kind,
        networks: &'w Table<NetworkSpec>,
    ) -> Declaration<'r, 'f, 'w, impl Iterator<Item = Item<'w, Rule>> + Clone + use<'w>> {
        let query = self.query;
        let holders = one_or_all::<NetworkId>(query.network.map(Into::into));
        let entries = query.ids::<NetworkId>(kind).map(|_| networks.range(holders)).unwrap_or_default();
        let items = entries.flat_map(move |(&network, entry)| {
            entry.rules.range(one_or_all::<corral_model::RuleId>(query.uuid)).map(move |(&id, rule)| {
                let path = |zone, id: Id| {
                    let network = id.network.unwrap_or(NetworkId::default_of(zone));
                    NetworkSpec::rule_path(zone, network, id.uuid.into())
                };
                let id = Id { kind, uuid: id.into(), network: Some(network) };
                Item { record: Record { id, name: "", path }, spec: &rule.record, status: None }
            })
        });
        Declaration { reader: self, items }
    }

    /// Selects the security groups of `records`, which are stored in the shared network.
    pub(super) fn security_groups<'r>(
        &'r mut self,
        records: &'w World,
        shared: NetworkId,
    ) -> Declaration<'r, 'f, 'w, impl Iterator<Item = Item<'w, SecurityGroup>> + Clone + use<'w>> {
        let kind = Kind::SecurityGroup;
        let ids = self.query.ids::<corral_model::SecurityGroupId>(kind);
        let groups = ids.and_then(|ids| Some(records.nets.get(&shared)?.groups.range(ids)));
        let items = groups.unwrap_or_default().map(move |(&id, group)| {
            let id = Id { kind, uuid: id.into(), network: None };
            let path = |zone, id: Id| NetworkSpec::group_path(zone, id.uuid.into());
            Item { record: Record { id, name: &group.name, path }, spec: &group.record, status: None }
        });
        Declaration { reader: self, items }
    }
}

/// The declaration of one kind of record. It ends with [`done`](Self::done).
#[must_use]
pub(super) struct Declaration<'r, 'f, 'w, I> {
    reader: &'r mut Reader<'f, 'w>,
    items: I,
}

impl<'r, 'f, 'w, Spec: 'w, Status: 'w, I> Declaration<'r, 'f, 'w, I>
where
    I: Iterator<Item = Item<'w, Spec, Status>> + Clone,
{
    /// Counts the records that fail `is_live` as deleted.
    pub(super) fn only<F: Fn(&Item<'w, Spec, Status>) -> bool + Clone>(
        self,
        is_live: F,
    ) -> Declaration<'r, 'f, 'w, core::iter::Filter<I, F>> {
        Declaration { reader: self.reader, items: self.items.filter(is_live) }
    }

    pub(super) fn unique<Keys: IntoIterator<Item = Key<'w>>>(
        self,
        keys: impl Fn(&Item<'w, Spec, Status>) -> Keys,
    ) -> Self {
        if matches!(self.reader.query.wanted, Wanted::Everything | Wanted::Keys) {
            for item in self.items.clone() {
                keys(&item).into_iter().for_each(|key| (self.reader.each)(item.record, Fact::Holds(key)));
            }
        }
        self
    }

    /// Declares that names are unique within the scope that `scope` returns. A record without a scope holds no name.
    pub(super) fn unique_name(self, case: Case, scope: impl Fn(&Spec) -> Option<Uuid>) -> Self {
        self.unique(|item| {
            let (name, noun) = (item.record.name, item.record.id.kind.noun());
            scope(item.spec).map(|scope| Key::Name { name, noun, scope, case })
        })
    }

    /// Declares references to records of `kind`. An ACL is in the network of the referring record, or in that record itself.
    pub(super) fn refers<Ids: IntoIterator<Item: Into<Uuid>>>(
        self,
        kind: Kind,
        on_delete: OnDelete,
        targets: impl Fn(&Item<'w, Spec, Status>) -> Ids,
    ) -> Self {
        let is_wanted = match self.reader.query.wanted {
            Wanted::Everything => true,
            Wanted::Existence | Wanted::Keys => false,
            Wanted::Dependencies(to) => on_delete.never_dangles() && to.is_none_or(|to| to == kind),
            Wanted::Uses(to) => on_delete.affects_deletion() && to == kind,
        };
        if is_wanted {
            self.reader.has_declaration = true;
            for item in self.items.clone() {
                let network = (kind == Kind::Acl).then(|| item.record.id.network.unwrap_or(item.id()));
                for target in targets(&item) {
                    let target = Id { kind, uuid: target.into(), network };
                    (self.reader.each)(item.record, Fact::Refers(target, on_delete));
                }
            }
        }
        self
    }

    pub(super) fn done(self) {
        if matches!(self.reader.query.wanted, Wanted::Everything | Wanted::Existence) {
            self.items.for_each(|item| (self.reader.each)(item.record, Fact::Exists));
        }
    }
}
