//! Two files that give their own objects the same names, while one of them is broken.

use super::Cluster;

/// Returns a file whose router `web` and service `app` belong to this hostname.
fn site(host: &str) -> String {
    format!(
        "http:
  routers: {{web: {{rule: Host(`{host}`), service: app}}}}
  services: {{app: {{loadBalancer: {{servers: [{{url: 'http://{host}'}}]}}}}}}"
    )
}

#[test]
fn new_file_inherits_no_version_of_the_file_that_had_its_names() {
    let (a, b) = (site("a"), site("b"));
    for (from, to) in [("servers", "sever"), ("http://", "htp://"), ("`a`", "'a'")] {
        let mut cluster = Cluster::default();
        cluster.write_files(&[("b.yml", &b)]).check("http://b/", "web");
        for _ in 0..2 {
            cluster.write_files(&[("a.yml", &a.replace(from, to)), ("b.yml", &b)]);
            cluster.check("http://a/", "closed").check("http://b/", "web~b");
        }
        cluster.write_files(&[("a.yml", &a), ("b.yml", &b)]).check("http://a/", "web");
    }
}

#[test]
fn broken_file_inherits_no_version_of_a_deleted_one() {
    let (a, b) = (site("a"), site("b"));
    let broken = b.replace("http://", "htp://");
    let mut cluster = Cluster::default();
    cluster.write_files(&[("a.yml", &a), ("b.yml", &broken)]).check("http://b/", "closed");
    cluster.write_files(&[("b.yml", &broken)]).check("http://b/", "closed");
}

#[test]
fn each_file_keeps_its_own_version() {
    let (a, b) = (site("a"), site("b"));
    let [broken_a, broken_b] = [&a, &b].map(|text| text.replace("http://", "htp://"));
    let mut cluster = Cluster::default();
    cluster.write_files(&[("a.yml", &a), ("b.yml", &b)]);
    cluster.write_files(&[("a.yml", &broken_a), ("b.yml", &broken_b)]);
    cluster.check("http://a/", "web").check("http://b/", "web~b");
}

#[test]
fn lost_hostname_gives_no_path_of_a_namesake_to_its_site() {
    let file = |site: &str, host: &str| {
        format!(
            "http: {{routers: {{{site}: {{rule: Host(`{site}`), service: s}}, \
             admin: {{rule: 'Host(`{host}`) && Path(`/admin`)', service: s}}}}}}"
        )
    };
    for (first, second, expected) in
        [("a", "b", "admin~b"), ("", "b", "closed"), ("a", "", "closed")]
    {
        Cluster::default()
            .write_files(&[("a.yml", &file("a", first)), ("b.yml", &file("b", second))])
            .check("http://b/admin", expected)
            .check("http://b/", "b");
    }
}
