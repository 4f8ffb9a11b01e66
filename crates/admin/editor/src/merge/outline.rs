//! Combines the texts of both sides block by block, so that objects keep their comments and layout.
//!
//! Blocks are found by indentation or by table headers, without parsing. The result is therefore
//! only a proposal, which the caller compares with the merged values.

use std::collections::HashMap;

use config::parse::{FileFormat, strip_bom};

use super::Versions;
use super::lists::MergedOrder;

pub(super) fn merge(texts: Versions<&str>, format: FileFormat) -> String {
    let newline = if texts.theirs.contains("\r\n") { "\r\n" } else { "\n" };
    let Versions { base, mine, theirs } = texts.map(|text| Outline::parse(strip_bom(text), format));
    let outlines = Versions { base: &base, mine: &mine, theirs: &theirs };
    let mut lines = Vec::new();
    merge_blocks(outlines.map(|it| &it.blocks[..]), &mut lines);
    lines.extend(merge_comments(outlines.map(|it| &it.last_comments[..])));
    let mark = &texts.theirs[..texts.theirs.len() - strip_bom(texts.theirs).len()];
    lines.iter().fold(mark.to_owned(), |text, line| text + line + newline)
}

struct Outline<'a> {
    blocks: Vec<Block<'a>>,
    last_comments: Vec<&'a str>,
}

/// A line with the comments above it and the lines that are nested in it.
#[derive(PartialEq)]
struct Block<'a> {
    /// Includes blank lines.
    comments: Vec<&'a str>,
    line: &'a str,
    depth: usize,
    children: Vec<Block<'a>>,
}

impl<'a> Outline<'a> {
    fn parse(text: &'a str, format: FileFormat) -> Self {
        let (mut blocks, mut comments) = (Vec::<Block<'a>>::new(), Vec::new());
        // `{}` is the placeholder of an emptied file.
        for line in text.lines().filter(|line| *line != "{}") {
            let content = line.trim_start();
            if content.is_empty() || content.starts_with('#') {
                comments.push(line);
                continue;
            }
            let depth = match format {
                // A list's items may have the indentation of its key.
                FileFormat::Yaml => {
                    2 * (line.len() - content.len()) + usize::from(content.starts_with("- "))
                }
                FileFormat::Toml => usize::from(!content.starts_with('[')),
            };
            let comments = std::mem::take(&mut comments);
            Block { comments, line, depth, children: Vec::new() }.append_to(&mut blocks, 0);
        }
        Self { blocks, last_comments: comments }
    }
}

impl<'a> Block<'a> {
    fn append_to(self, siblings: &mut Vec<Block<'a>>, level: usize) {
        match siblings.last_mut() {
            Some(parent) if parent.depth < self.depth && level < LEVELS_MAX => {
                self.append_to(&mut parent.children, level + 1);
            }
            _ => siblings.push(self),
        }
    }

    /// Returns its key, or all of a list item or table header.
    fn name(&self) -> &'a str {
        let content = split_comment(self.line).0.trim();
        match content.starts_with(['-', '[']) {
            true => content,
            false => content.split([':', '=']).next().unwrap_or(content).trim_end(),
        }
    }

    fn write(&self, lines: &mut Vec<String>) {
        lines.extend(self.comments.iter().chain([&self.line]).map(ToString::to_string));
        self.children.iter().for_each(|child| child.write(lines));
    }
}

fn merge_blocks(blocks: Versions<&[Block<'_>]>, lines: &mut Vec<String>) {
    let ids = blocks.map(identities);
    let ids = Versions { base: &ids.base[..], mine: &ids.mine[..], theirs: &ids.theirs[..] };
    let [base, mine, theirs] =
        [(ids.base, blocks.base), (ids.mine, blocks.mine), (ids.theirs, blocks.theirs)]
            .map(|(ids, blocks)| ids.iter().zip(blocks).collect::<HashMap<_, _>>());
    let by_id = Versions { base: &base, mine: &mine, theirs: &theirs };
    for id in MergedOrder::new(ids).ids {
        merge_block(by_id.map(|blocks| blocks.get(id).copied()), lines);
    }
}

fn merge_block(block: Versions<Option<&Block<'_>>>, lines: &mut Vec<String>) {
    if let Some(block) = block.without_conflict() {
        return block.iter().for_each(|block| block.write(lines));
    }
    let mut children = Vec::new();
    merge_blocks(block.map(|it| it.map_or(&[][..], |it| &it.children)), &mut children);
    // A block that one side has removed stays only for what the other side has added to it.
    if children.is_empty() && (block.mine.is_none() || block.theirs.is_none()) {
        return;
    }
    lines.extend(merge_comments(block.map(|it| it.map_or(&[][..], |it| &it.comments))));
    let parts = block.map(|it| it.map(|it| split_comment(it.line)));
    let pick = |part: Versions<Option<&str>>| {
        let picked = part.without_conflict().flatten();
        picked.or(part.theirs).or(part.mine).unwrap_or_default().to_owned()
    };
    lines.push(pick(parts.map(|it| Some(it?.0))) + &pick(parts.map(|it| Some(it?.1))));
    lines.append(&mut children);
}

fn merge_comments(comments: Versions<&[&str]>) -> Vec<String> {
    if let Some(comments) = comments.without_conflict() {
        return comments.iter().map(ToString::to_string).collect();
    }
    let Versions { base, mine, theirs } = comments;
    if base.len().max(mine.len()).max(theirs.len()) > MERGED_COMMENT_LINES_MAX {
        return theirs.iter().map(ToString::to_string).collect();
    }
    let kept = theirs.iter().filter(|line| mine.contains(line) || !base.contains(line));
    let added = mine.iter().filter(|line| !theirs.contains(line) && !base.contains(line));
    kept.chain(added).map(ToString::to_string).collect()
}

/// Numbers the blocks that have the same name, such as the tables of a TOML array.
fn identities(blocks: &[Block<'_>]) -> Vec<String> {
    let mut counts: HashMap<&str, usize> = HashMap::new();
    let identity =
        |name| format!("{name} {}", counts.entry(name).and_modify(|it| *it += 1).or_default());
    blocks.iter().map(Block::name).map(identity).collect()
}

/// Splits off a comment with the blanks before it. A `#` that a quote follows may be in a string.
fn split_comment(line: &str) -> (&str, &str) {
    match line.rfind(" #").filter(|at| !line[*at..].contains(['"', '\''])) {
        Some(at) => line.split_at(line[..at].trim_end().len()),
        None => (line, ""),
    }
}

/// Bounds the recursion. The lines of a multi-line string can have any indentation.
const LEVELS_MAX: usize = 32;
/// Merging the lines of one comment takes quadratic time.
const MERGED_COMMENT_LINES_MAX: usize = 1000;
