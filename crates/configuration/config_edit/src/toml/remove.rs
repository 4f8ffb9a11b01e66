//! Removes values from TOML text.

use std::ops::Range;

use super::value_spans::Value;
use super::{PathTarget, TomlEditor, element_ranges};
use crate::path::KeyPathSegment;
use crate::{Splice, StepError, join_removals, line_offsets};

impl TomlEditor<'_> {
    pub(super) fn remove(&self, path: &[KeyPathSegment]) -> Result<Vec<Splice>, StepError> {
        match self.find(path)? {
            PathTarget::Whole(statement, _) => Ok(vec![Splice::remove(
                line_offsets::extend_to_lines(self.text, statement.range.clone()),
            )]),
            PathTarget::Part(container, at, _) | PathTarget::Implied(container, at, _) => {
                Ok(vec![Splice::remove(self.element_range(
                    container,
                    &element_ranges(container),
                    at,
                ))])
            }
            PathTarget::Spread => {
                Ok(self.remove_statements(|at| self.statements[at].path.starts_with(path)))
            }
        }
    }

    pub(super) fn remove_items(
        &self,
        parent: &[KeyPathSegment],
        range: Range<usize>,
    ) -> Result<Vec<Splice>, StepError> {
        if let PathTarget::Whole(_, list) | PathTarget::Part(_, _, list) = self.find(parent)? {
            let items = element_ranges(list);
            let removed = range.map(|index| self.element_range(list, &items, index));
            return Ok(join_removals(removed.map(Splice::remove)));
        }
        Ok(self.remove_statements(|at| {
            let rest = self.statements[at].path.strip_prefix(parent);
            matches!(rest, Some([KeyPathSegment::Index(index), ..]) if range.contains(index))
        }))
    }

    /// Removes statements, and the text between consecutive removed ones.
    pub(super) fn remove_statements(&self, is_removed: impl Fn(usize) -> bool) -> Vec<Splice> {
        let mut splices: Vec<Splice> = Vec::new();
        for (at, statement) in self.statements.iter().enumerate().filter(|(at, _)| is_removed(*at))
        {
            let lines = line_offsets::extend_to_lines(self.text, statement.range.clone());
            match splices.last_mut() {
                Some(last) if is_removed(at - 1) => last.range.end = lines.end,
                _ => splices.push(Splice::remove(lines)),
            }
        }
        splices
    }

    /// Returns the byte range of an item or entry, including its comma.
    fn element_range(&self, container: &Value, ranges: &[Range<usize>], at: usize) -> Range<usize> {
        let range = &ranges[at];
        let comma = self.comma_end(range.end);
        let end = comma.unwrap_or(range.end);
        let line = line_offsets::line_end(self.text, end);
        let rest = self.text[end..line].trim();
        let is_alone = line_offsets::is_first_on_line(self.text, range.start)
            && line_offsets::line_start(self.text, range.start) > container.range.start
            && (rest.is_empty() || rest.starts_with('#'));
        if is_alone {
            return line_offsets::extend_to_lines(self.text, range.start..end);
        }
        match (at.checked_sub(1).and_then(|at| ranges.get(at)), ranges.get(at + 1)) {
            (_, Some(next)) => range.start..next.start,
            (Some(before), None) => before.end..range.end,
            (None, None) => range.start..end,
        }
    }
}
