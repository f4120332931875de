//! Lets a group that was split off another share its parent's files of old history: the chapters, which
//! hold past transfers, and the volumes, which index them.
//!
//! The store has each of those files once, under the name of the group that wrote it. The rest of this crate names the
//! files as if they belonged to the group that inherited them, and this module translates the names.

use cold::kinds::Kind;
use cold::store::{Listed, StoreError, Task};
use journal::inventory::Position;
use machine::old_history::INDEX_FILES;
use machine::ownership::Split;

use crate::error::ObjectError;
use crate::name;
use crate::runner::Store;

/// Parses the object name or listing prefix of chapters or volumes. Returns its group, and the text
/// after the group.
fn group_in(name: &str) -> Option<(u64, &str)> {
    let (group, rest) = name.strip_prefix("v2/")?.split_once('/')?;
    let group = u64::from_str_radix(group, 16).ok()?;
    let prefixes = [name::chapters_of(group), name::volumes_of(group)];
    prefixes
        .iter()
        .any(|one| name.starts_with(one))
        .then_some((group, rest))
}

fn in_group(name: &str, group: u64) -> String {
    group_in(name).map_or_else(
        || name.to_owned(),
        |(_, rest)| format!("v2/{group:016x}/{rest}"),
    )
}

fn file_in(name: &str) -> Option<u64> {
    name.rsplit_once('/')?.1.split_once('-')?.0.parse().ok()
}

fn is_shared(split: &Split, file: u64) -> bool {
    match file < INDEX_FILES {
        true => file < split.first_chapter,
        false => {
            Position::of_file(file).is_some_and(|one| one.last_descendant().ordinal < split.volumes)
        }
    }
}

impl Store {
    /// Makes this handle and its clones find the files that groups have inherited by these splits.
    pub fn learn_splits(&self, splits: &[Split]) {
        self.splits
            .borrow_mut()
            .extend(splits.iter().map(|split| (split.child, *split)));
    }

    /// Stores one object for each split, and describes the split in the object's name. These objects serve readers that
    /// cannot read a restore point.
    pub(crate) async fn record_splits(&self, splits: &[Split]) -> Result<(), ObjectError> {
        let name = |it: &Split| {
            format!(
                "{}{:020}-{:020}-{:020}-{:020}",
                Kind::Split.row().place,
                it.child,
                it.parent,
                it.first_chapter,
                it.volumes
            )
        };
        let names = splits.iter().map(name).collect();
        for name in self.missing(Kind::Split.row().place, &names).await? {
            match self
                .perform(Task::Create {
                    name: name.clone(),
                    pieces: Vec::new(),
                })
                .await
            {
                Ok(_) | Err(StoreError::Exists) => {}
                Err(error) => return Err(ObjectError::of_task(&name, error)),
            }
        }
        Ok(())
    }

    /// Acts as [`Self::learn_splits`] with the splits that are recorded in the store.
    pub async fn find_splits(&self) -> Result<(), ObjectError> {
        let parse = |listed: &Listed| {
            let mut numbers = listed
                .name
                .rsplit_once('/')?
                .1
                .split('-')
                .map(|one| one.parse().ok());
            let (child, parent, first_chapter, volumes) = (
                numbers.next()??,
                numbers.next()??,
                numbers.next()??,
                numbers.next()??,
            );
            (parent < child).then_some(Split {
                parent,
                child,
                time: 0,
                first_chapter,
                volumes,
            })
        };
        let listed = self.list_all(Kind::Split.row().place).await?;
        // Keep the splits that are known already, because a split that is parsed from an object's name
        // lacks its time.
        let new = listed
            .iter()
            .filter_map(parse)
            .filter(|split| self.split_of(split.child).is_none());
        self.learn_splits(&Vec::from_iter(new));
        Ok(())
    }

    /// Returns the split that created a group.
    pub(crate) fn split_of(&self, group: u64) -> Option<Split> {
        self.splits.borrow().get(&group).copied()
    }

    /// Returns the splits that created a group and each of its ancestors.
    pub(crate) fn lineage(&self, group: u64) -> Vec<Split> {
        let splits = self.splits.borrow();
        std::iter::successors(splits.get(&group), |split| splits.get(&split.parent))
            .copied()
            .collect()
    }

    /// Returns whether the object `name` may have the same content as the object `earlier`: both have the same file
    /// number, and the group of `name` was created by a split.
    pub(crate) fn may_repeat(&self, name: &str, earlier: &str) -> bool {
        file_in(name) == file_in(earlier)
            && group_in(name).is_some_and(|(group, _)| !self.lineage(group).is_empty())
    }

    /// Returns the name under which the store has an object.
    pub(crate) fn stored_name(&self, name: &str) -> String {
        let maker = group_in(name)
            .zip(file_in(name))
            .and_then(|((group, _), file)| {
                self.lineage(group)
                    .into_iter()
                    .take_while(|split| is_shared(split, file))
                    .last()
            });
        maker.map_or_else(|| name.to_owned(), |split| in_group(name, split.parent))
    }

    /// Returns a page of a group's own and inherited objects, or `None` if none with this prefix are inherited.
    pub(crate) async fn list_inherited(
        &self,
        prefix: &str,
        after: &str,
    ) -> Result<Option<(Vec<Listed>, bool)>, ObjectError> {
        let mut lineage = group_in(prefix).map_or(Vec::new(), |(group, _)| self.lineage(group));
        lineage.retain(|split| split.volumes > 0);
        let Some(group) = lineage.first().map(|split| split.child) else {
            return Ok(None);
        };
        let (mut page, mut end) = (Vec::new(), Some(after.to_owned()));
        while let Some(after) = end.take_if(|_| page.is_empty()) {
            for split in lineage.iter().map(Some).chain([None]) {
                let maker = split.map_or(group, |split| split.parent);
                let (mut listed, has_more) = self
                    .list_stored(&in_group(prefix, maker), &in_group(&after, maker))
                    .await?;
                // The merged page must have no gaps. So it ends at the lowest name at which a listing was cut short,
                // that is, at the end of a page that has a next page.
                let is_past = |file| {
                    split.is_some_and(|split| (split.first_chapter..INDEX_FILES).contains(&file))
                };
                let last = listed
                    .last()
                    .filter(|last| has_more && !file_in(&last.name).is_some_and(is_past));
                end = end
                    .into_iter()
                    .chain(last.map(|last| in_group(&last.name, group)))
                    .min();
                listed.retain(|one| self.stored_name(&in_group(&one.name, group)) == one.name);
                listed
                    .iter_mut()
                    .for_each(|one| one.name = in_group(&one.name, group));
                page.append(&mut listed);
            }
            page.retain(|one| end.as_ref().is_none_or(|end| one.name <= *end));
        }
        page.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(Some((page, end.is_some())))
    }
}
