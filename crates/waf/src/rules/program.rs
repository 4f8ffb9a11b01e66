use std::{collections::HashMap, sync::Arc};

use crate::{
    error::Problem,
    operator::Operator,
    rules::Names,
    scan::{Bytes, Scanner},
    seclang::Target,
    transform::Step,
    variable::Variable,
};

/// All rules of a rule set, ready to run. Many transactions share one.
#[derive(Debug)]
pub struct Rules {
    /// Rules that can match, in their order, for each of the five phases.
    pub(crate) phases: [Vec<Rule>; 5],
    pub(crate) collections: Vec<Collection>,
    pub(crate) looks: Vec<Look>,
    pub(crate) names: Names,
    /// What `TX` has before any rule: texts, and the numbers that they are.
    pub(crate) initial: Vec<(u32, Box<[u8]>, Option<i64>)>,
    pub(crate) scanner: Scanner,
    /// What rules are about, by their numbers.
    pub(crate) messages: HashMap<u32, Arc<str>>,
    /// How many rules were read.
    pub(crate) count: usize,
    /// A rule has `ctl:ruleEngine=On`.
    pub(crate) can_enable_blocking: bool,
    /// A rule inspects [`Variable::RawBody`].
    pub(crate) needs_raw_body: bool,
    /// Directives that loaded, but do not have the effect they have in ModSecurity 3.
    pub warnings: Vec<Problem>,
    /// What `SecRuleEngine` says, if anything.
    pub engine: Option<Engine>,
    pub looks_at_request_bodies: bool,
    pub looks_at_response_bodies: bool,
    /// Types of responses whose bodies are looked at.
    pub response_types: Vec<String>,
    pub request_body_bytes_max: Option<usize>,
}

impl Rules {
    /// Returns `true` if no rule was loaded.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// What a rule is about, as it says itself.
    pub fn message(&self, id: u32) -> Option<&Arc<str>> {
        self.messages.get(&id)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Engine {
    On,
    DetectionOnly,
    Off,
}

impl Engine {
    pub(crate) fn named(name: &str) -> Option<Engine> {
        match name.to_ascii_lowercase().as_str() {
            "on" => Some(Self::On),
            "detectiononly" => Some(Self::DetectionOnly),
            "off" => Some(Self::Off),
            _ => None,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Rule {
    pub(crate) id: u32,
    /// Its place among all rules that were read.
    pub(crate) index: u32,
    pub(crate) links: Box<[Link]>,
    /// The `ctl` actions of all links, which apply only if the whole chain matches.
    pub(crate) controls: Box<[Effect]>,
    pub(crate) path_match: PathMatch,
    pub(crate) is_logged: bool,
    pub(crate) refusing: Refusing,
    /// The rule of this phase that follows if it matches.
    pub(crate) next: Option<u32>,
}

impl Rule {
    pub(crate) fn enables_blocking(&self) -> bool {
        self.controls.iter().any(|control| matches!(control, Effect::Engine(Engine::On)))
    }
}

/// The forms of a path, as sent and normalized, that a rule has to match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PathMatch {
    /// The rule denies, scores or logs.
    Either,
    /// Less of the transaction is inspected or blocked after a match.
    Both,
    /// The rule sets a variable, which later rules may use for either purpose.
    AsSent,
}

/// What becomes of a request that a rule matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusing {
    No,
    With(u16),
    /// No rule of this phase looks any further.
    Allow,
}

/// One condition. A rule matches if all of its links do.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) look: u32,
    pub(crate) operator: Operator,
    pub(crate) is_negated: bool,
    /// The bit of its literals in the scan.
    pub(crate) literals: Option<u32>,
    pub(crate) bytes: Box<[Bytes]>,
    pub(crate) captures: bool,
    pub(crate) exclusions: Box<[Exclusion]>,
    pub(crate) effects: Box<[Effect]>,
}

/// Values that a rule leaves out.
#[derive(Clone, Debug)]
pub(crate) struct Exclusion {
    pub(crate) target: Target,
    /// Only for requests of this path, and of those below it.
    pub(crate) path: Option<String>,
}

/// Values before any transformation.
#[derive(Debug)]
pub(crate) struct Collection {
    pub(crate) targets: Box<[Target]>,
    /// No rule of a phase can change what is seen.
    pub(crate) is_stable: bool,
    /// The phase from which on it stays the same.
    pub(crate) settled_in: u8,
    /// Names of `TX` that rules have and that a pattern among the targets admits.
    pub(crate) tx_names: Box<[u32]>,
}

/// Values as a rule wants them. Rules that want the same share it.
#[derive(Debug)]
pub(crate) struct Look {
    pub(crate) collection: u32,
    pub(crate) steps: Box<[Step]>,
    /// Values without any of these stay as they are.
    pub(crate) changed: Bytes,
    /// `multiMatch`: also what each step makes of the value.
    pub(crate) wants_each_step: bool,
    /// The name of `TX` that is all it looks at, without transformations, and whether it only counts it.
    pub(crate) tx: Option<(u32, bool)>,
}

#[derive(Debug)]
pub(crate) enum Effect {
    Set(Name, Change, Text),
    Unset(Name),
    Remove(Arc<[u32]>),
    Exclude(Arc<[u32]>, Arc<[Target]>),
    Engine(Engine),
    BodyProcessor(String),
    ForceBodyVariable(bool),
    RequestBodyAccess(bool),
    ResponseBodyAccess(bool),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Assign,
    Add,
    Subtract,
}

/// A name of `TX`.
#[derive(Debug)]
pub(crate) enum Name {
    Known(u32),
    Built(Text),
}

/// A text with variables.
#[derive(Debug)]
pub(crate) enum Text {
    Constant(Box<[u8]>, i64),
    Tx(u32),
    Parts(Box<[Part]>),
}

#[derive(Debug)]
pub(crate) enum Part {
    Text(Box<[u8]>),
    Tx(u32),
    Variable(Variable, Option<String>),
}
