//! Constraint expressions that filter containers and services, such as ``Label(`tier`, `front`)``
//! or ``Tag(`front`)``.

use std::collections::BTreeMap;

use config::Diagnostic;
use go_compat::go_expression;
use go_compat::go_expression::{GoExpression, GoOperand};
use go_compat::go_regex::GoRegex;

/// A filter on labels or tags. An empty one matches everything.
#[derive(Debug, Default)]
pub(crate) struct Constraints(Option<Condition>);

/// Whether constraints apply to labels or to tags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConstraintTarget {
    Labels,
    Tags,
}

#[derive(Debug)]
enum Condition {
    Label(String, String),
    LabelRegex(String, GoRegex),
    Tag(String),
    TagRegex(GoRegex),
    Not(Box<Self>),
    All(Vec<Self>),
    Any(Vec<Self>),
}

impl Constraints {
    /// # Errors
    /// Fails if the expression is invalid. Traefik instead drops every container, with an error for
    /// each.
    pub(crate) fn parse(text: &str, target: ConstraintTarget) -> Result<Self, Diagnostic> {
        if text.trim().is_empty() {
            return Ok(Self::default());
        }
        let condition = go_expression::parse(text)
            .and_then(|expression| compile_condition(&expression, target));
        condition.map(|condition| Self(Some(condition))).map_err(|reason| {
            let message = format!("constraints {text:?}: {reason}");
            let hint = match target {
                ConstraintTarget::Labels => {
                    "such as Label(`tier`, `front`) && !LabelRegex(`stage`, `^test`)"
                }
                ConstraintTarget::Tags => "such as Tag(`front`) && !TagRegex(`^test`)",
            };
            Diagnostic::error("invalid-value", message).with_hint(hint)
        })
    }

    pub(crate) fn matches_labels(&self, labels: &BTreeMap<String, String>) -> bool {
        self.0.as_ref().is_none_or(|condition| condition.matches(labels, &[]))
    }

    pub(crate) fn matches_tags(&self, tags: &[String]) -> bool {
        self.0.as_ref().is_none_or(|condition| condition.matches(&BTreeMap::new(), tags))
    }
}

impl Condition {
    fn matches(&self, labels: &BTreeMap<String, String>, tags: &[String]) -> bool {
        // As in Traefik, a missing label is empty.
        let label = |name: &String| labels.get(name).map_or("", String::as_str);
        match self {
            Self::Label(name, value) => label(name) == value,
            Self::LabelRegex(name, regex) => regex.is_match(label(name)),
            Self::Tag(value) => tags.contains(value),
            Self::TagRegex(regex) => tags.iter().any(|tag| regex.is_match(tag)),
            Self::Not(condition) => !condition.matches(labels, tags),
            Self::All(conditions) => conditions.iter().all(|it| it.matches(labels, tags)),
            Self::Any(conditions) => conditions.iter().any(|it| it.matches(labels, tags)),
        }
    }
}

fn compile_condition(
    expression: &GoExpression<'_>,
    target: ConstraintTarget,
) -> Result<Condition, String> {
    match expression {
        GoExpression::Parenthesised(inside) => compile_condition(inside, target),
        GoExpression::Unary("!", operand) => {
            Ok(Condition::Not(Box::new(compile_condition(operand, target)?)))
        }
        GoExpression::Unary(operator, _) => Err(format!("{operator} is not supported")),
        GoExpression::Chain(first, rest) => {
            let rest_conditions =
                rest.iter().map(|(_, operand)| compile_condition(operand, target));
            let conditions =
                std::iter::once(compile_condition(first, target)).chain(rest_conditions);
            let conditions = conditions.collect::<Result<Vec<_>, _>>()?;
            match rest.first().map_or("&&", |(operator, _)| operator) {
                "&&" => Ok(Condition::All(conditions)),
                "||" => Ok(Condition::Any(conditions)),
                operator => Err(format!("{operator} is not supported")),
            }
        }
        other => compile_call(other, target),
    }
}

fn compile_call(
    expression: &GoExpression<'_>,
    target: ConstraintTarget,
) -> Result<Condition, String> {
    let known = match target {
        ConstraintTarget::Labels => "Label and LabelRegex",
        ConstraintTarget::Tags => "Tag and TagRegex",
    };
    let GoOperand::Call { name, arguments } = go_expression::parse_operand(expression)? else {
        return Err(format!("expected a function; available: {known}"));
    };
    let mut texts = arguments.iter().map(|argument| match go_expression::parse_operand(argument) {
        Ok(GoOperand::Text(text)) => Ok(String::from_utf8_lossy(&text).into_owned()),
        _ => Err(format!("{name} takes string arguments")),
    });
    let texts = (texts.next(), texts.next(), texts.next());
    match (target, name.as_str(), texts) {
        (ConstraintTarget::Labels, "Label", (Some(label), Some(value), None)) => {
            Ok(Condition::Label(label?, value?))
        }
        (ConstraintTarget::Labels, "LabelRegex", (Some(label), Some(value), None)) => {
            Ok(Condition::LabelRegex(label?, GoRegex::new(&value?)?))
        }
        (ConstraintTarget::Tags, "Tag", (Some(value), None, _)) => Ok(Condition::Tag(value?)),
        (ConstraintTarget::Tags, "TagRegex", (Some(value), None, _)) => {
            Ok(Condition::TagRegex(GoRegex::new(&value?)?))
        }
        (ConstraintTarget::Labels, "Label" | "LabelRegex", _) => {
            Err(format!("{name} takes the name of a label and a value"))
        }
        (ConstraintTarget::Tags, "Tag" | "TagRegex", _) => Err(format!("{name} takes one value")),
        _ => Err(format!("unknown function {name}; available: {known}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: Result<bool, &str>) {
        let labels = [("tier", "front"), ("stage", "test-2")];
        let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let found = Constraints::parse(text, ConstraintTarget::Labels)
            .map(|constraints| constraints.matches_labels(&labels));
        match expected {
            Ok(expected) => {
                assert_eq!(found.map_err(|error| error.message), Ok(expected), "{text}")
            }
            Err(reason) => {
                let message = found.expect_err(text).message;
                assert!(message.contains(reason), "{text}: {message}");
            }
        }
    }

    #[test]
    fn constraints_evaluate_label_and_label_regex_with_boolean_operators() {
        check("", Ok(true));
        check("Label(`tier`, `front`)", Ok(true));
        check("Label(\"tier\", \"back\")", Ok(false));
        check("!Label(`tier`, `back`) && LabelRegex(`stage`, `^test-\\d$`)", Ok(true));
        check("Label(`a`, `b`) || (Label(`tier`, `front`) && Label(`stage`, ``))", Ok(false));
        check("Label(`missing`, ``)", Ok(true));
    }

    #[test]
    fn tag_constraints_match_tags() {
        let check = |text: &str, expected: Result<bool, &str>| {
            let tags = ["front".to_owned(), "test-2".to_owned()];
            let found =
                Constraints::parse(text, ConstraintTarget::Tags).map(|it| it.matches_tags(&tags));
            match expected {
                Ok(expected) => assert_eq!(found.ok(), Some(expected), "{text}"),
                Err(reason) => assert!(found.expect_err(text).message.contains(reason), "{text}"),
            }
        };
        check("Tag(`front`)", Ok(true));
        check("!TagRegex(`^test`)", Ok(false));
        check("Label(`a`, `b`)", Err("available: Tag and TagRegex"));
        check("Tag(`a`, `b`)", Err("takes one value"));
    }

    #[test]
    fn invalid_constraints_have_descriptive_errors() {
        check("tag==x", Err("tag is not defined"));
        check("Tag(`x`)", Err("available: Label and LabelRegex"));
        check("Label(`x`)", Err("takes the name of a label and a value"));
        check("Lable(`a`, `b`)", Err("unknown function Lable"));
        check("LabelRegex(`a`, `(`)", Err("missing closing )"));
        check("Label(`a`, ", Err("constraints"));
    }
}
