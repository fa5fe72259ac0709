//! `zabra data compare`: shows the differences between two snapshots. Mirrors `SnapshotComparer`.

use std::cmp::Ordering;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use zabra_cli::exit::{Code, Failure};
use zabra_cli::stdio::{BufferedStdout, Lines};
use zabra_tree::Tree;

use super::arguments::CompareArguments;
use super::open::open;

/// Compares two snapshots, level by level or interactively.
pub(super) fn run(arguments: &CompareArguments) -> Result<(), Failure> {
    let mut page = BufferedStdout::new();
    page.line(format_args!("Successfully parsed options!"))?;
    let left = MeasuredSnapshot::load(&arguments.left, &mut page)?;
    let right = MeasuredSnapshot::load(&arguments.right, &mut page)?;
    for tree in [&left, &right] {
        tree.describe(&mut page)?;
    }
    let mut comparison = Comparison { left: &left, right: &right, arguments, page };
    if arguments.interactive {
        comparison.compare_interactively()?;
    } else {
        comparison.compare_all()?;
    }
    comparison.page.line(format_args!("All layers compared."))?;
    comparison.page.finish()
}

/// A znode, with the total data size and node count of its subtree.
#[derive(Debug)]
struct Subtree {
    /// The znode's full path, or an empty string for the root znode.
    path: String,
    parent: Option<usize>,
    children: Vec<usize>,
    /// Total data size of the node and its descendants, in bytes.
    bytes: i64,
    /// Number of descendants.
    nodes: i64,
}

/// A snapshot with the size of every subtree computed.
#[derive(Debug)]
struct MeasuredSnapshot {
    subtrees: Vec<Subtree>,
    levels: Vec<Vec<usize>>,
}

impl MeasuredSnapshot {
    fn load(file: &Path, page: &mut BufferedStdout) -> Result<Self, Failure> {
        let begin = Instant::now();
        let (tree, _) = open(file)?;
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        page.line(format_args!("Deserialized snapshot in {name} in {} seconds", seconds(begin.elapsed())))?;
        let begin = Instant::now();
        let measured = Self::from_tree(&tree);
        page.line(format_args!("Processed data tree in {} seconds", seconds(begin.elapsed())))?;
        Ok(measured)
    }

    fn from_tree(tree: &Tree) -> Self {
        let mut subtrees: Vec<Subtree> = Vec::new();
        let mut levels: Vec<Vec<usize>> = Vec::new();
        let mut to_visit = vec![(String::new(), 0, None)];
        while let Some((path, depth, parent)) = to_visit.pop() {
            let Some(node) = tree.get(if path.is_empty() { "/" } else { &path }) else { continue };
            let at = subtrees.len();
            to_visit.extend(node.children().map(|name| (format!("{path}/{name}"), depth + 1, Some(at))));
            if let Some(parent) = parent.and_then(|parent: usize| subtrees.get_mut(parent)) {
                parent.children.push(at);
            }
            let bytes = node.data().map_or(0, |data| data.len() as i64);
            subtrees.push(Subtree { path, parent, children: Vec::new(), bytes, nodes: 0 });
            if levels.len() <= depth {
                levels.resize_with(depth + 1, Vec::new);
            }
            levels[depth].push(at);
        }
        // Children are stored after their parents, so in reverse order each total is complete before it is
        // added to the parent.
        for at in (0..subtrees.len()).rev() {
            let Subtree { parent, nodes, bytes, .. } = subtrees[at];
            if let Some(parent) = parent {
                subtrees[parent].nodes += nodes + 1;
                subtrees[parent].bytes += bytes;
            }
        }
        Self { subtrees, levels }
    }

    fn describe(&self, page: &mut BufferedStdout) -> Result<(), Failure> {
        page.line(format_args!("Node count: {}", self.subtrees.len()))?;
        page.line(format_args!("Total size: {}", self.subtrees.first().map_or(0, |root| root.bytes)))?;
        page.line(format_args!("Max depth: {}", self.levels.len()))?;
        for (depth, level) in self.levels.iter().enumerate() {
            page.line(format_args!("Count of nodes at depth {depth}: {}", level.len()))?;
        }
        page.line(format_args!(""))
    }

    /// Returns the nodes at `depth`, sorted by path.
    fn level(&self, depth: usize) -> Vec<&Subtree> {
        self.sorted(self.levels.get(depth).map_or(&[], Vec::as_slice))
    }

    /// Returns a node's children sorted by path, or `None` if the node does not exist.
    fn children(&self, path: &str) -> Option<Vec<&Subtree>> {
        self.subtrees.iter().find(|it| it.path == path).map(|it| self.sorted(&it.children))
    }

    fn sorted(&self, places: &[usize]) -> Vec<&Subtree> {
        let mut subtrees: Vec<_> = places.iter().map(|&at| &self.subtrees[at]).collect();
        subtrees.sort_unstable_by(|a, b| java_cmp(&a.path, &b.path));
        subtrees
    }
}

/// Compares strings by UTF-16 code unit, as Java does.
fn java_cmp(a: &str, b: &str) -> Ordering {
    // Decoding is slow, and both orders agree unless each string has a character outside ASCII.
    if a.is_ascii() || b.is_ascii() { a.cmp(b) } else { a.encode_utf16().cmp(b.encode_utf16()) }
}

fn seconds(took: Duration) -> String {
    format!("{:.6}", took.as_secs_f64())
}

struct Comparison<'a> {
    left: &'a MeasuredSnapshot,
    right: &'a MeasuredSnapshot,
    arguments: &'a CompareArguments,
    page: BufferedStdout,
}

impl Comparison<'_> {
    fn depth(&self) -> usize {
        self.left.levels.len().max(self.right.levels.len())
    }

    fn compare_all(&mut self) -> Result<(), Failure> {
        self.thresholds()?;
        for depth in 0..self.depth() {
            self.level(depth)?;
        }
        Ok(())
    }

    fn compare_interactively(&mut self) -> Result<(), Failure> {
        let mut lines = Lines::new(io::stdin().lock()).map(|line| line.map(|line| line.text));
        let mut current = 0;
        while current < self.depth() {
            self.page.line(format_args!("Current depth is {current}"))?;
            self.page.line(format_args!(
                "- Press enter to move to print current depth layer;\n\
                 - Type a number to jump to and print all nodes at a given depth;\n\
                 - Enter an ABSOLUTE path to print the immediate subtree of a node. Path must start with '/'."
            ))?;
            self.page.flush()?;
            let Some(input) = lines.next() else { return Ok(()) };
            let input = input.map_err(|error| {
                Failure::new(Code::Unexpected, format!("cannot read the answer from standard input: {error}"))
            })?;
            self.thresholds()?;
            let last = self.depth() - 1;
            if input.is_empty() {
                self.level(current)?;
                current += 1;
            } else if input.starts_with('/') {
                self.page.line(format_args!("Analysis for node {input}"))?;
                self.compare_children(&input)?;
            } else {
                match input.parse::<i32>() {
                    Ok(depth) => match usize::try_from(depth).ok().filter(|depth| *depth <= last) {
                        Some(depth) => {
                            current = depth;
                            self.level(depth)?;
                        }
                        None => {
                            self.page.line(format_args!("Depth must be in range [0, {last}]"))?;
                            continue;
                        }
                    },
                    Err(_) => self.page.line(format_args!(
                        "Input {input} is not valid. Depth must be in range [0, {last}]. Path must be an absolute path \
                         which starts with '/'."
                    ))?,
                }
            }
            self.page.line(format_args!(""))?;
        }
        Ok(())
    }

    fn thresholds(&mut self) -> Result<(), Failure> {
        let CompareArguments { bytes, nodes, .. } = self.arguments;
        self.page.line(format_args!(
            "Printing analysis for nodes difference larger than {bytes} bytes or node count difference larger than {nodes}."
        ))
    }

    fn level(&mut self, depth: usize) -> Result<(), Failure> {
        self.page.line(format_args!("Analysis for depth {depth}"))?;
        let (left, right) = (self.left.level(depth), self.right.level(depth));
        self.nodes(&left, &right)
    }

    fn compare_children(&mut self, path: &str) -> Result<(), Failure> {
        match (self.left.children(path), self.right.children(path)) {
            (None, None) => {
                self.page.line(format_args!("Path {path} is neither found in left tree nor right tree."))
            }
            (left, right) => self.nodes(&left.unwrap_or_default(), &right.unwrap_or_default()),
        }
    }

    fn nodes(&mut self, left: &[&Subtree], right: &[&Subtree]) -> Result<(), Failure> {
        let (mut left, mut right) = (left.iter().peekable(), right.iter().peekable());
        loop {
            let order = match (left.peek(), right.peek()) {
                (None, None) => return Ok(()),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some(l), Some(r)) => {
                    let order = java_cmp(&l.path, &r.path);
                    if self.arguments.debug {
                        self.page.line(format_args!("Comparing {} to {}", l.path, r.path))?;
                        let found = match order {
                            Ordering::Less => "left is less",
                            Ordering::Greater => "right is less",
                            Ordering::Equal => "same",
                        };
                        self.page.line(format_args!("{found}"))?;
                    }
                    order
                }
            };
            let left = if order.is_le() { left.next() } else { None };
            let right = if order.is_ge() { right.next() } else { None };
            match (left, right) {
                (Some(left), Some(right)) => self.print_node_in_both(left, right)?,
                (Some(node), None) => self.print_node_in_one(node, "left")?,
                (None, Some(node)) => self.print_node_in_one(node, "right")?,
                (None, None) => {}
            }
        }
    }

    fn is_shown(&self, bytes: i64, nodes: i64) -> bool {
        bytes > self.arguments.bytes || nodes > self.arguments.nodes
    }

    fn reports_filtered_nodes(&self) -> bool {
        self.arguments.debug || self.arguments.interactive
    }

    fn print_node_in_both(&mut self, left: &Subtree, right: &Subtree) -> Result<(), Failure> {
        let (bytes, nodes) = (right.bytes - left.bytes, right.nodes - left.nodes);
        if self.is_shown(bytes.abs(), nodes.abs()) {
            self.page.line(format_args!(
                "Node {} found in both trees. Delta: {bytes} bytes, {nodes} descendants",
                left.path
            ))?;
        } else if self.reports_filtered_nodes() {
            self.page.line(format_args!(
                "Filtered node {} of left size {}, right size {}",
                left.path, left.bytes, right.bytes
            ))?;
        }
        Ok(())
    }

    fn print_node_in_one(&mut self, node: &Subtree, side: &str) -> Result<(), Failure> {
        if self.is_shown(node.bytes, node.nodes) {
            self.page.line(format_args!(
                "Node {} found only in {side} tree. Descendant size: {}. Descendant count: {}",
                node.path, node.bytes, node.nodes
            ))?;
        } else if self.reports_filtered_nodes() {
            self.page.line(format_args!("Filtered {side} node {} of size {}", node.path, node.bytes))?;
        }
        Ok(())
    }
}
