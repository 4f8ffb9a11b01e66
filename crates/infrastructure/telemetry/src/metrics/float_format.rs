//! Go-compatible float formatting, so that the output matches Traefik's.

use std::fmt::Write;

/// Appends the shortest representation that round-trips, with an exponent below 1e-4 and from 1e6,
/// like Go's `%g`.
pub fn push_float(text: &mut String, number: f64) {
    if number.is_nan() {
        return text.push_str("NaN");
    }
    if number.is_infinite() {
        return text.push_str(if number > 0.0 { "+Inf" } else { "-Inf" });
    }
    if number == 0.0 {
        return text.push('0');
    }
    let start = text.len();
    let _ = write!(text, "{number:e}");
    let Some(mark) = text[start..].find('e').map(|at| start + at) else { return };
    let Ok(exponent) = text[mark + 1..].parse::<i32>() else { return };
    if (-4..6).contains(&exponent) {
        text.truncate(start);
        let _ = write!(text, "{number}");
        return;
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    text.truncate(mark);
    let _ = write!(text, "e{sign}{:02}", exponent.abs());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(number: f64, expected: &str) {
        let mut text = String::new();
        push_float(&mut text, number);
        assert_eq!(text, expected);
    }

    #[test]
    fn numbers_are_written_as_go_writes_them() {
        check(0.0, "0");
        check(1.0, "1");
        check(-5.0, "-5");
        check(0.3, "0.3");
        check(0.0001, "0.0001");
        check(0.00001, "1e-05");
        check(1.5e-7, "1.5e-07");
        check(999_999.0, "999999");
        check(1_000_000.0, "1e+06");
        check(1_234_567.5, "1.2345675e+06");
        check(1_795_258_452.0, "1.795258452e+09");
        check(1e21, "1e+21");
        check(f64::INFINITY, "+Inf");
        check(f64::NEG_INFINITY, "-Inf");
        check(f64::NAN, "NaN");
    }
}
