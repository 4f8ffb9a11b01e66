//! Converts a Go expression into a syntax tree. Rejects everything except `Name("…")`,
//! `&&`, `||`, `!` and parentheses.
//!
//! The order of checks and the messages follow vulcand/predicate, which Traefik uses to parse
//! rules, including Go's reflection errors for misplaced values.

use go_compat::go_expression;
use go_compat::go_expression::{GoExpression, GoOperand};

use crate::syntax_tree::{RuleMatcher, SyntaxTree};

/// Parses a rule whose functions all pass `is_known`. Returns `None` for a bare literal.
///
/// # Errors
/// Returns Traefik's message, without the rule.
pub(crate) fn parse(text: &str, is_known: NameFilter<'_>) -> Result<Option<SyntaxTree>, String> {
    Ok(match evaluate(&go_expression::parse(text)?, is_known)? {
        Value::Tree(tree) => Some(tree),
        _ => None,
    })
}

/// A test for the name of a function, as the rule spells it.
type NameFilter<'a> = &'a dyn Fn(&str) -> bool;

/// The value of an expression.
enum Value {
    Tree(SyntaxTree),
    Text(Vec<u8>),
    Integer,
    Float,
}

impl Value {
    fn go_type(&self) -> &'static str {
        match self {
            Self::Tree(_) => "rules.TreeBuilder",
            Self::Text(_) => "string",
            Self::Integer => "int",
            Self::Float => "float64",
        }
    }

    fn into_tree(self) -> Result<SyntaxTree, String> {
        match self {
            Self::Tree(tree) => Ok(tree),
            other => {
                Err(format!("reflect: Call using {} as type rules.TreeBuilder", other.go_type()))
            }
        }
    }

    fn into_text(self) -> Result<Vec<u8>, String> {
        match self {
            Self::Text(text) => Ok(text),
            other => Err(format!("reflect: cannot use {} as type string in Call", other.go_type())),
        }
    }
}

fn evaluate(expression: &GoExpression<'_>, is_known: NameFilter<'_>) -> Result<Value, String> {
    match expression {
        GoExpression::Parenthesised(inside) => evaluate(inside, is_known),
        GoExpression::Unary(operator, operand) => {
            if *operator != "!" {
                return Err(format!("{operator} is not supported"));
            }
            let operand = evaluate(operand, is_known)?.into_tree()?;
            Ok(Value::Tree(SyntaxTree::Not(Box::new(operand))))
        }
        GoExpression::Chain(first, rest) => evaluate_chain(first, rest, is_known),
        other => evaluate_term(other, is_known),
    }
}

fn evaluate_chain(
    first: &GoExpression<'_>,
    rest: &[(&str, GoExpression<'_>)],
    is_known: NameFilter<'_>,
) -> Result<Value, String> {
    let mut first = Some(evaluate(first, is_known)?);
    let mut operands = Vec::with_capacity(rest.len() + 1);
    let mut join: fn(Vec<SyntaxTree>) -> SyntaxTree = SyntaxTree::All;
    for (operator, right) in rest {
        let right = evaluate(right, is_known)?;
        // The operators of a chain have one precedence, which these two share with no other.
        join = match *operator {
            "&&" => SyntaxTree::All,
            "||" => SyntaxTree::Any,
            other => return Err(format!("{other} is not supported")),
        };
        if let Some(first) = first.take() {
            operands.push(first.into_tree()?);
        }
        operands.push(right.into_tree()?);
    }
    Ok(Value::Tree(join(operands)))
}

fn evaluate_term(expression: &GoExpression<'_>, is_known: NameFilter<'_>) -> Result<Value, String> {
    Ok(match go_expression::parse_operand(expression)? {
        GoOperand::Text(text) => Value::Text(text),
        GoOperand::Integer(_) => Value::Integer,
        GoOperand::Float(_) => Value::Float,
        GoOperand::Call { mut name, arguments } => {
            if !is_known(&name) {
                return Err(format!("unsupported function: {name}"));
            }
            let arguments = arguments
                .iter()
                .map(|argument| evaluate_term(argument, is_known))
                .collect::<Result<Vec<_>, _>>()?;
            let arguments =
                arguments.into_iter().map(Value::into_text).collect::<Result<_, _>>()?;
            name.make_ascii_lowercase();
            Value::Tree(SyntaxTree::Matcher(RuleMatcher { name, arguments }))
        }
    })
}
