//! What came of the comparison, for people and for programs.

use std::collections::BTreeMap;
use std::fmt::Write;

use serde::{Deserialize, Serialize};

/// What came of the comparison.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Proof {
    pub asked: usize,
    /// Those among them that an intruder would try.
    pub(crate) tried: usize,
    /// Those of an intruder that are answered differently, but open nothing.
    pub(crate) oddities: usize,
    /// Those first that open something.
    pub differences: Vec<Difference>,
}

/// A request that both answer differently.
#[derive(Debug, Serialize, Deserialize)]
pub struct Difference {
    pub(crate) request: String,
    pub(crate) what: Vec<String>,
    /// Somebody gets something whom the original kept out.
    pub(crate) opens: bool,
    /// The reported line that explains it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reported: Option<String>,
}

impl Proof {
    /// Tells whether somebody gets in who was kept out.
    pub fn opens(&self) -> bool {
        self.differences.iter().any(|difference| difference.opens)
    }

    /// Shows how many answers are alike, and what differs.
    pub fn table(&self) -> String {
        let Self { asked, tried, oddities, differences } = self;
        let alike = asked - oddities - differences.len();
        let mut text = String::new();
        let open: Vec<&Difference> = differences.iter().filter(|it| it.opens).collect();
        if !open.is_empty() {
            let _ = writeln!(text, "{:4} OPEN NOW, and shut before: do not use this", open.len());
            list_shortly(&mut text, &open);
        }
        let _ = writeln!(text, "{alike:4} answered alike");
        let closed = || differences.iter().filter(|it| !it.opens);
        let reported: Vec<&Difference> = closed().filter(|it| it.reported.is_some()).collect();
        let silent: Vec<&Difference> = closed().filter(|it| it.reported.is_none()).collect();
        for (differences, words) in
            [(reported, "different as reported"), (silent, "different without a reason")]
        {
            if !differences.is_empty() {
                let _ = writeln!(text, "{:4} {words}", differences.len());
                differences.iter().for_each(|difference| difference.write(&mut text));
            }
        }
        if *oddities > 0 {
            let _ = writeln!(
                text,
                "{oddities:4} of {tried} that only intruders send: different, but nobody gets in"
            );
        }
        text
    }
}

impl Difference {
    fn write(&self, text: &mut String) {
        let place = self.reported.as_ref().map_or(String::new(), |place| format!("  ({place})"));
        let _ = writeln!(text, "     {}{place}", self.request);
        self.what.iter().for_each(|what| text.push_str(&format!("       {what}\n")));
    }
}

/// Lists a few differences of each host: several spellings of a path often have one cause.
fn list_shortly(text: &mut String, differences: &[&Difference]) {
    let mut hosts: BTreeMap<&str, Vec<&Difference>> = BTreeMap::new();
    for difference in differences {
        let url = difference.request.split_once("://").map_or("", |(_, rest)| rest);
        hosts.entry(url.split(['/', ' ']).next().unwrap_or_default()).or_default().push(difference);
    }
    for (host, all) in hosts {
        all.iter().take(SHOWN).for_each(|difference| difference.write(text));
        if all.len() > SHOWN {
            let _ =
                writeln!(text, "     and {} more for {host}; --json has all", all.len() - SHOWN);
        }
    }
}

const SHOWN: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_open_stands_first() {
        let difference = |request: &str, opens| Difference {
            request: request.to_owned(),
            what: vec!["403, now 200".to_owned()],
            opens,
            reported: None,
        };
        let differences = vec![
            difference("GET http://a.org/x%2Fy", true),
            difference("GET http://a.org/", false),
        ];
        let proof = Proof { asked: 9, tried: 5, oddities: 1, differences };
        assert!(proof.opens());
        let expected = "   1 OPEN NOW, and shut before: do not use this
     GET http://a.org/x%2Fy
       403, now 200
   6 answered alike
   1 different without a reason
     GET http://a.org/
       403, now 200
   1 of 5 that only intruders send: different, but nobody gets in
";
        assert_eq!(proof.table(), expected);
    }
}
