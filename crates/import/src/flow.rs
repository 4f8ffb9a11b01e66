//! Programs of conditions and steps, as HAProxy and Caddy run them, become rules of which the first one counts.
//!
//! Each condition makes two ways of one. What happens where it holds is written first, so the other way needs no
//! condition of its own.

use std::borrow::Cow;

use crate::condition::Condition;
use crate::model::{Draft, Model};
use crate::source::Span;
use crate::steps::{Side, Step};
use crate::tree::Tree;
use crate::view::View;

/// Something that happens where a condition holds.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Item {
    pub(crate) condition: Condition,
    pub(crate) effect: Effect,
    pub(crate) span: Span,
    /// Names the rules that come of it.
    pub(crate) name: Option<String>,
    /// Of the items beside each other with the same group only the first counts whose condition holds.
    pub(crate) group: Option<&'static str>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Effect {
    /// The request goes on with this.
    Steps(Vec<Step>),
    /// The last step is the answer.
    Answer(Vec<Step>),
    /// A service answers.
    Serve(String),
    /// As before, but only if the path is not the one that the client asked for.
    ServeIfChanged(String),
    /// The path is another one for what follows.
    Path(Step, View),
    /// As before, unless the path is settled.
    NewPath(Step, View),
    /// The path is settled, and only [`Effect::Path`] may change it again.
    Settle,
    /// This is the answer if the path is settled.
    AnswerIfSettled(Vec<Step>),
    /// Servers get the path that the client asked for.
    OldPath,
    /// Other items come first, then those that follow.
    Enter(Vec<Item>),
    /// So many of the items that follow are left out.
    Skip(usize),
}

/// Where the rules go.
#[derive(Clone, Copy)]
pub(crate) struct Flow<'a> {
    pub(crate) site: &'a str,
    pub(crate) doors: &'a [usize],
    /// Answers that come from no server have the headers that are set for responses.
    pub(crate) answers_have_headers: bool,
    /// TLS settings of the rules, where they are not those of the entry point.
    pub(crate) tls: Option<&'a Tree>,
}

/// A way through the items, as far as it was gone.
#[derive(Clone)]
pub(crate) struct Way {
    pub(crate) condition: Condition,
    pub(crate) steps: Vec<Step>,
    pub(crate) name: String,
    pub(crate) span: Span,
    pub(crate) view: View,
    is_settled: bool,
    /// Conditions see the headers that steps before them have changed, and nobody passes one that is not known for sure.
    is_strict: bool,
}

/// A way that was gone, and the service at its end.
type End = (Way, String);

/// All ends of a flow.
struct Ends {
    all: Vec<End>,
    /// With so many of them, the conditions make too many combinations.
    most: usize,
}

impl Ends {
    fn are_too_many(&self) -> bool {
        self.all.len() >= self.most
    }
}

impl Way {
    pub(crate) fn new(condition: Condition, name: &str, span: &Span) -> Self {
        let (name, span) = (name.to_owned(), span.clone());
        let (steps, view) = (Vec::new(), View::Same);
        Self { condition, steps, name, span, view, is_settled: false, is_strict: false }
    }

    /// A way as HAProxy and Caddy go it.
    pub(crate) fn strict(condition: Condition, name: &str, span: &Span) -> Self {
        Self { is_strict: true, ..Self::new(condition, name, span) }
    }
}

impl Item {
    pub(crate) fn new(condition: Condition, effect: Effect, span: &Span) -> Self {
        Self { condition, effect, span: span.clone(), name: None, group: None }
    }

    /// Tells whether something in it keeps requests from servers.
    pub(crate) fn keeps_out(&self) -> bool {
        match &self.effect {
            Effect::Enter(inner) => inner.iter().any(Self::keeps_out),
            _ => self.protects(),
        }
    }

    /// Tells whether something in it changes the path or the host.
    fn leads_elsewhere(&self) -> bool {
        match &self.effect {
            Effect::Enter(inner) => inner.iter().any(Self::leads_elsewhere),
            Effect::Steps(steps) => steps.iter().any(|it| it.changes_host() || it.changes_path()),
            effect => matches!(effect, Effect::Path(..) | Effect::NewPath(..)),
        }
    }

    /// Tells whether it keeps requests from servers.
    pub(crate) fn protects(&self) -> bool {
        let asks = |step: &Step| matches!(step, Step::Other(middleware) if middleware.protects());
        match &self.effect {
            Effect::Steps(steps) | Effect::Answer(steps) => steps.iter().any(asks),
            _ => false,
        }
    }
}

impl Flow<'_> {
    /// Makes rules of all ways. If there are too many, it refuses what is left and gives false.
    pub(crate) fn run(&self, model: &mut Model, items: &[Item], way: Way) -> bool {
        // A thousand sites behind one address are no combinations.
        let mut found = Ends { all: Vec::new(), most: RULES_MAX + 4 * items.len() };
        self.walk(model, items, way.clone(), &mut found);
        if found.are_too_many() {
            // Ordinary requests matter more than what only some get, such as a header.
            found.all.clear();
            let items = without_extras(items, way.is_strict, &mut model.left_out);
            self.walk(model, &items, way.clone(), &mut found);
        }
        let is_whole = !found.are_too_many();
        let mut found = found.all;
        if !is_whole {
            let steps = vec![Step::respond(403, &way.span)];
            found.push((Way { steps, ..way }, NOBODY.to_owned()));
        }
        // Whom nothing answers gets an empty answer, and not that of a rule for others.
        let conditions: Vec<Condition> = found.iter().map(|it| it.0.condition.clone()).collect();
        for (at, (way, service)) in found.iter_mut().enumerate().filter(|it| it.1.1.is_empty()) {
            if conditions[at + 1..].iter().any(|later| !later.excludes(&way.condition)) {
                way.steps = vec![Step::respond(200, &way.span)];
                NOBODY.clone_into(service);
            }
        }
        found.retain(|(_, service)| !service.is_empty());
        for (Way { condition, steps, name, span, .. }, service) in found {
            let (site, doors, tls) = (self.site, self.doors, self.tls);
            let draft = Draft { site, name: &name, span: &span, doors, condition, tls };
            model.rule(draft, &steps, &service);
        }
        is_whole
    }

    /// Finds the ends of all ways: what was gone, and the service there.
    fn walk(&self, model: &mut Model, items: &[Item], mut way: Way, found: &mut Ends) {
        for (index, item) in items.iter().enumerate() {
            let rest = &items[index + 1..];
            for (seen, item) in parts(model, (item, rest), &way) {
                if self.step(model, (&seen, &item), rest, &mut way, found) {
                    return;
                }
            }
        }
        if way.is_strict {
            found.all.push((way, String::new()));
        }
    }

    /// Goes on where a condition holds. Gives true if nobody is left who does not meet it.
    fn step(
        &self,
        model: &mut Model,
        (seen, item): (&Condition, &Item),
        rest: &[Item],
        way: &mut Way,
        found: &mut Ends,
    ) -> bool {
        let condition = way.condition.and(seen);
        if condition == Condition::Never || found.are_too_many() {
            return false;
        }
        let is_certain = condition == way.condition;
        let mut taken = Way { condition, ..way.clone() };
        if let Some(name) = &item.name {
            taken.name.clone_from(name);
        }
        match &item.effect {
            Effect::Steps(steps) if is_certain => {
                way.steps.extend(steps.iter().cloned());
                return false;
            }
            Effect::Steps(steps) => {
                taken.steps.extend(steps.iter().cloned());
                self.walk(model, rest, taken, found);
            }
            Effect::NewPath(..) if way.is_settled && is_certain => return false,
            Effect::NewPath(..) if way.is_settled => self.walk(model, rest, taken, found),
            Effect::Settle => {
                taken.is_settled = true;
                self.walk(model, rest, taken, found);
            }
            Effect::Path(step, view) | Effect::NewPath(step, view) => {
                // Paths that it does not find stay as they are, and meet what follows as such.
                let changed = match way.is_strict {
                    true => step.found_paths().seen(&way.view),
                    false => Condition::Always,
                };
                let is_for_all = taken.condition.implies(&changed);
                if !is_for_all && changed.is_known() {
                    taken.condition = taken.condition.and(&changed);
                }
                if taken.condition == Condition::Never {
                    return false;
                }
                taken.steps.push(step.clone());
                taken.view = if changed.is_known() { taken.view.then(view) } else { View::Unknown };
                self.walk(model, rest, taken, found);
                if !is_for_all && changed.is_known() {
                    return false;
                }
            }
            Effect::OldPath => {
                let is_kept = |step: &Step| !step.changes_path();
                taken.steps.retain(is_kept);
                taken.view = View::Same;
                self.walk(model, rest, taken, found);
            }
            Effect::AnswerIfSettled(_) if !way.is_settled => return false,
            Effect::Answer(steps) | Effect::AnswerIfSettled(steps) => {
                taken.span = item.span.clone();
                taken.steps.retain(|step| match step {
                    Step::Header(it) => self.answers_have_headers && it.side != Side::Request,
                    Step::Other(middleware) => !middleware.is_for_servers(),
                });
                taken.steps.extend(steps.iter().cloned());
                found.all.push((taken, NOBODY.to_owned()));
            }
            Effect::ServeIfChanged(_) if !way.steps.iter().any(Step::changes_path) => return false,
            Effect::Serve(service) | Effect::ServeIfChanged(service) => {
                taken.span = item.span.clone();
                found.all.push((taken, service.clone()));
            }
            // Nobody comes out of it, so the rest need not be looked at.
            Effect::Enter(inner) if is_end(inner) => self.walk(model, inner, taken, found),
            Effect::Enter(inner) => {
                let others =
                    rest.iter().filter(|it| item.group.is_none() || it.group != item.group);
                let all: Vec<Item> = inner.iter().chain(others).cloned().collect();
                self.walk(model, &all, taken, found);
            }
            Effect::Skip(count) => {
                self.walk(model, rest.get(*count..).unwrap_or_default(), taken, found);
            }
        }
        is_certain
    }
}

/// Tells whether every request that enters these items ends there.
fn is_end(items: &[Item]) -> bool {
    let Some((last, before)) = items.split_last() else { return false };
    let skips = |item: &Item| match &item.effect {
        Effect::Skip(_) => true,
        // Who enters it does not meet the others of its group.
        Effect::Enter(inner) => item.group.is_some() && item.group == last.group && !is_end(inner),
        _ => false,
    };
    last.condition == Condition::Always
        && !before.iter().any(skips)
        && match &last.effect {
            Effect::Serve(_) | Effect::Answer(_) => true,
            Effect::Enter(inner) => is_end(inner),
            _ => false,
        }
}

/// The group of items that give a request less than what follows them. They hold for all who may be meant.
pub(crate) const NARROWER: &str = "narrower";

/// What an item does, and for whom. Where that is not known for sure, nobody gets further.
fn parts<'a>(
    model: &mut Model,
    (item, rest): (&'a Item, &[Item]),
    way: &Way,
) -> Vec<(Condition, Cow<'a, Item>)> {
    let seen = item.condition.seen(&way.view);
    let seen = if way.is_strict { seen.behind(&way.steps) } else { seen };
    if seen.is_known() {
        return vec![(seen, Cow::Borrowed(item))];
    }
    if item.group == Some(NARROWER) {
        return vec![(seen.at_most(), Cow::Borrowed(item))];
    }
    let with = |effect| Cow::Owned(Item { effect, ..item.clone() });
    let refusal = || with(Effect::Answer(vec![Step::respond(403, &item.span)]));
    let sure = (seen.at_least(), Cow::Borrowed(item));
    // Only plain steps may be omitted: anything else decides which upstream or file answers.
    let is_plain =
        matches!(&item.effect, Effect::Steps(steps) if !steps.iter().any(Step::changes_host));
    let is_needed = item.keeps_out() || !way.is_strict && !is_plain;
    match (&item.effect, is_needed, way.is_strict) {
        (_, true, false) => {
            model.shut.push(item.span.clone());
            vec![(seen.at_most(), refusal())]
        }
        (_, false, false) => {
            model.lost.push(item.span.clone());
            Vec::new()
        }
        (Effect::Steps(steps), false, true) if !steps.iter().any(Step::changes_host) => {
            model.lost.push(item.span.clone());
            // What they have already made of a header is no matter of the condition.
            let changes = steps.iter().filter(|step| !step.is_done_by(&way.steps));
            let removed: Vec<Step> = changes.filter_map(Step::removed).collect();
            match removed.is_empty() {
                true => vec![sure],
                false => vec![(seen.at_most(), with(Effect::Steps(removed)))],
            }
        }
        // Who is not let off meets all that follows, unless that leads to other pages.
        (Effect::Skip(count), ..) if !rest.iter().take(*count).any(Item::leads_elsewhere) => {
            vec![sure]
        }
        _ => {
            model.shut.push(item.span.clone());
            vec![sure, (seen.at_most(), refusal())]
        }
    }
}

/// Leaves out what happens to some requests only, unless it protects something.
fn without_extras(items: &[Item], is_strict: bool, left_out: &mut Vec<Span>) -> Vec<Item> {
    let mut items = items.to_vec();
    for item in &mut items {
        let protects = item.protects();
        match &mut item.effect {
            Effect::Enter(inner) => *inner = without_extras(inner, is_strict, left_out),
            Effect::Steps(steps) if item.condition != Condition::Always && !protects => {
                left_out.push(item.span.clone());
                // What some may not claim, nobody may. The item keeps its place, as others count how many they skip.
                steps.retain(|_| is_strict);
                *steps = steps.iter().filter_map(Step::removed).collect();
                item.condition =
                    if steps.is_empty() { Condition::Never } else { Condition::Always };
            }
            _ => {}
        }
    }
    items
}

/// The service of rules whose middlewares answer.
pub(crate) const NOBODY: &str = "noop@internal";

/// Conditions on steps double the rules, so there is an end.
const RULES_MAX: usize = 2000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_protects_a_path_that_nobody_knows_protects_all() {
        let span = Span::new(&"f".into(), 1, 1);
        let step = Step::new_path("^/(.)x(.*)$", "/$2$1", &span);
        let refused =
            Item::new(Condition::Always, Effect::Answer(vec![Step::respond(403, &span)]), &span);
        let items = [
            Item::new(Condition::is("PathPrefix", "/a"), Effect::Path(step, View::Unknown), &span),
            Item::new(Condition::is("PathPrefix", "/staff"), Effect::Enter(vec![refused]), &span),
            Item::new(Condition::Always, Effect::Serve("shop".to_owned()), &span),
        ];
        let flow = Flow { site: "f", doors: &[0], answers_have_headers: false, tls: None };
        let mut model = Model::default();
        assert!(flow.run(&mut model, &items, Way::new(Condition::Always, "f", &span)));
        let services: Vec<&str> = model.rules.iter().map(|it| it.service.as_str()).collect();
        assert_eq!(services, [NOBODY, NOBODY, "shop"]);
        assert_eq!(model.shut, [span]);
    }

    #[test]
    fn requests_are_served_if_too_many_steps_have_conditions() {
        let span = Span::new(&"f".into(), 1, 1);
        let extra = |number: i64| {
            let steps = vec![Step::middleware(
                &format!("m{number}"),
                "compress",
                Tree::of("minResponseBodyBytes", number),
                &span,
            )];
            let condition = Condition::is("Method", format!("M{number}")).negated();
            Item::new(condition, Effect::Steps(steps), &span)
        };
        let mut items: Vec<Item> = (0..12).map(extra).collect();
        items.push(Item::new(Condition::Always, Effect::Serve("shop".to_owned()), &span));
        let flow = Flow { site: "f", doors: &[0], answers_have_headers: false, tls: None };
        let mut model = Model::default();
        assert!(flow.run(&mut model, &items, Way::new(Condition::Always, "f", &span)));
        assert_eq!((model.rules.len(), model.left_out.len()), (1, 12));
        assert_eq!(model.rules[0].condition, Condition::Always);
    }
}
