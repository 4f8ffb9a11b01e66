use super::*;

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

/// Expects `action and own flags | operands | static flags`, or `exit code: message`.
#[track_caller]
fn check(line: &str, expected: &str) {
    let found = match Invocation::parse(&words(line)) {
        Ok(Invocation::Run(action, parsed)) => {
            let flags = parsed.flags().filter(|(name, _)| *name != "configFile");
            let flags: Vec<_> = flags.map(|(name, value)| format!("{name}={value}")).collect();
            let parts = [flags, parsed.operands, parsed.static_flags].map(|part| part.join(" "));
            format!("{action:?} {}", parts.join(" | "))
        }
        Ok(Invocation::Print(_)) => "help".to_owned(),
        Err(error) => format!("{}: {}", error.exit_code, error.message),
    };
    assert_eq!(words(&found).join(" ").trim_end_matches([' ', '|']), expected, "{line}");
}

#[test]
fn flags_without_a_subcommand_select_the_default_command() {
    check("", "Start");
    check("--api --ping", "Start | | --api --ping");
    check("-LOG.level check -v -- x", "Start | | -LOG.level check -v -- x");
    check("check --api", "Check | | --api");
    check("--version", "Version");
    check("-v", "Version");
}

#[test]
fn help_flag_after_a_double_dash_is_ignored() {
    assert!(has_help_flag(&words("--api -h")));
    assert!(!has_help_flag(&words("-- -h")));
}

#[test]
fn subcommand_options_are_split_from_configuration_flags() {
    check("check --api --format=json", "Check format=json | | --api");
    check("check -Format json --ping=true", "Check format=json | | --ping=true");
    check("check --strict --log.format json", "Check strict=true | | --log.format json");
    check("check --strict false", "Check strict=false");
}

#[test]
fn c_and_config_flags_are_aliases_of_config_file() {
    check("--config=a.yml --ping", "Start | | --configFile=a.yml --ping");
    check("-c a.yml", "Start | | --configFile=a.yml");
    check("check -c a.yml", "Check | | --configFile=a.yml");
    check("-c --ping", "Start | | -c --ping");
    check("logs -c a", "Logs | | --configFile=a");
}

#[test]
fn file_arguments_are_distinguished_from_flag_values() {
    check("check -f a.yml --file b.yaml", "Check | a.yml b.yaml");
    check("check --strict a.yml", "Check strict=true | a.yml");
    check("check --configFile t.yml a.yml", "Check | a.yml | --configFile=t.yml");
    check("check --format json a.yml", "Check format=json | a.yml");
    check("check --providers.file.directory . -", "Check | - | --providers.file.directory .");
    check("backup --api a --dataDir -x", "Backup | a | --api --dataDir -x");
}

#[test]
fn an_unknown_flag_does_not_consume_an_operand() {
    check("check --verbose a.yml", "Check | a.yml | --verbose");
    check("diff --verbose a b -o json", "Diff json=true | a b | --verbose");
    check("diff --verbose 1 a b", "Diff | a b | --verbose 1");
    check("explain --verbose PUT http://a", "Explain | PUT http://a | --verbose");
    check("backup --verbose 1 a", "Backup | a | --verbose 1");
}

#[test]
fn parser_accepts_command_aliases_leading_flags_attached_values_and_double_dash() {
    check("--json cluster nodes", "ClusterNodes json=true");
    check("list-nodes -ojson", "ClusterNodes json=true");
    check("node -o json drain a", "ClusterDrain json=true | a");
    check("cluster drain -- a", "ClusterDrain | a");
    check("restore -- a -c b.yml", "Restore | a | --configFile=b.yml");
    check("backup a -- b", "Backup | a | -- b");
    check("check -f - -f", "Check | - | -f");
    check("cluster token role=data", "ClusterToken role=data");
    check("hash-password --json true", "HashPassword json=true | true");
    check("hash-password -ann", "HashPassword | -ann");
    check("explain -k=false --entry-point a", "Explain insecure=false entryPoint=a");
    check("version --json=maybe x", "Version json=false | | x");
    check("cluster nonsense -help", "help");
}

#[test]
fn usage_errors_have_the_exit_code_of_their_command() {
    check("status --verbose", "2: unknown flag --verbose");
    check("import a --to --prove", "2: --to needs a value");
    check("diff --json=x", "2: --json: invalid value \"x\"; use true or false");
    check("upgrade --force=false", "1: --force takes no value");
    check("schema static x", "1: unexpected argument \"x\"");
    check("node", "1: expected a subcommand: drain, undrain");
    check("help sh", "1: command not found: sh");
}

#[test]
fn flags_of_random_command_lines_round_trip_through_format_and_parse() {
    let mut random = fastrand::Rng::with_seed(1);
    for (path, command) in ROOT.descendants(ROOT.name) {
        let mut pool = words("- -- --- -= é -é=é -o json false a.yml --api --x");
        pool.push(String::new());
        for flag in command.flags {
            pool.extend([format!("-{}", flag.name.to_uppercase()), format!("--{}=0", flag.name)]);
        }
        for _ in 0..10 {
            let mut line = words(&path).split_off(1);
            let mut pick = || pool[random.usize(..pool.len())].clone();
            line.extend([pick(), pick(), pick()]);
            completion::complete(&line, &pick());
            let Ok(Invocation::Run(_, first)) = Invocation::parse(&line) else { continue };
            let Ok(Invocation::Run(_, second)) = Invocation::parse(&first.command_words()) else {
                panic!("failed to rerun {line:?}");
            };
            let own = first.flags().filter(|(name, _)| *name != "configFile");
            assert!(own.eq(second.flags()), "{line:?}");
        }
    }
}
