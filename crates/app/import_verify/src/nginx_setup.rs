//! Prepares nginx to start from files copied out of a container.

use std::collections::BTreeSet;

/// Returns the directories for logs, caches and similar, which are usually not copied. nginx
/// creates only the last path component.
pub(crate) fn required_dirs<'a>(texts: impl Iterator<Item = &'a str>) -> BTreeSet<String> {
    let words = texts.flat_map(str::lines).map(|line| {
        let mut words = line.split([' ', '\t', ';']).filter(|word| !word.is_empty());
        (words.next().unwrap_or_default(), words.next().unwrap_or_default())
    });
    let paths = words.filter(|(name, path)| {
        let is_made = ["pid", "lock_file", "error_log", "access_log"].contains(name)
            || name.ends_with("_cache_path")
            || name.ends_with("_temp_path");
        is_made && path.starts_with('/') && !path.contains('$')
    });
    paths.filter_map(|(_, path)| Some(path.rsplit_once('/')?.0.to_owned())).collect()
}

/// Removes the `user` and `daemon` directives: the user may not exist here, and nginx must stay in
/// the foreground.
pub(crate) fn strip_process_directives(main: &str) -> String {
    let says_how = |line: &&str| {
        let mut words = line.split_whitespace();
        ["daemon", "user"].contains(&words.next().unwrap_or_default())
            && words.next().is_some_and(|word| !word.starts_with('{'))
            && line.trim_end().ends_with(';')
    };
    main.lines().map(|line| if says_how(&line) { "" } else { line }).collect::<Vec<_>>().join("\n")
}

/// Returns `true` for a site file that another file includes.
pub(crate) fn is_site_file(text: &str) -> bool {
    let words =
        text.lines().filter_map(|line| line.split([' ', '\t', '{']).find(|it| !it.is_empty()));
    let mut words = words.map(|word| word.trim_end_matches(';'));
    !words.any(|word| ["http", "stream", "events"].contains(&word))
}

/// Returns a minimal main file around a site, like Debian's.
pub(crate) fn wrap_site_file(main: &str, has_types: bool) -> String {
    let types = if has_types { "include /etc/nginx/mime.types; " } else { "" };
    format!(
        "events {{}}\nhttp {{ {types}default_type application/octet-stream; include {main}; }}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_without_an_http_block_is_a_site_file() {
        assert!(is_site_file(
            "# http\nupstream a { server b; }\nserver {\n  listen 80 http2;\n}\n"
        ));
        assert!(!is_site_file("worker_processes 1;\nevents{}\nhttp\n{\n}\n"));
    }

    #[test]
    fn setup_finds_required_directories_and_strips_user_and_daemon() {
        let text = "daemon off;\npid /run/nginx/nginx.pid;\nuser npm;\nhttp {\n  access_log /data/logs/a.log main;\n  \
                    access_log off;\n  client_body_temp_path /tmp/nginx/body 1 2;\n}\n";
        let expected = ["/data/logs", "/run/nginx", "/tmp/nginx"];
        assert_eq!(
            required_dirs([text].into_iter()).iter().map(String::as_str).collect::<Vec<_>>(),
            expected
        );
        let main = strip_process_directives(text);
        assert!(!main.contains("daemon") && !main.contains("user") && main.contains("pid /run"));
        assert_eq!(main.lines().count(), text.lines().count());
    }
}
