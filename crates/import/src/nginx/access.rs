//! Who may get in, and how often.

use crate::condition::Condition;
use crate::flow::{Effect, Item};
use crate::nginx::Reader;
use crate::nginx::auth_request::without_login;
use crate::nginx::location::steps;
use crate::nginx::parse::Directive;
use crate::nginx::ranges::let_in;
use crate::nginx::scope::Scope;
use crate::nginx::server::answer;
use crate::nginx::simple::hides_password;
use crate::nginx::tls::{asks_certificates, stricter_verification};
use crate::nginx::variables::Scene;
use crate::source::Span;
use crate::steps::Step;
use crate::tree::Tree;

impl Reader<'_> {
    pub(super) fn access(&mut self, scope: &Scope<'_>, scene: &mut Scene) -> Vec<Item> {
        let mut items = self.before_access(scope);
        items.extend(self.limits(scope, scene));
        let guards = self.guards(scope, scene);
        let Some(line) = scope.own().iter().find(|it| it.name() == "limit_except") else {
            items.extend(guards);
            return items;
        };
        // What holds for the other methods takes the place of what holds here.
        self.report.same(&line.span, &["http.routers.*.rule"]);
        let inner = self.guards(&scope.inside(line.lines()), scene);
        items.push(either("methods", unlimited(line).negated(), inner, &line.span));
        items.push(either("methods", Condition::Always, guards, &line.span));
        items
    }

    /// Addresses and logins. `satisfy` says whether both have to be good.
    fn guards(&mut self, scope: &Scope<'_>, scene: &mut Scene) -> Vec<Item> {
        let addresses = self.addresses(scope, scene);
        let logins = self.logins(scope, scene);
        let any = scope.one("satisfy").filter(|line| line.word(1) == "any");
        let mut allowed = of_addresses(scope).into_iter().take_while(|it| it.name() == "allow");
        if any.is_some() && allowed.any(|it| it.word(1) == "all") {
            return without_login(&logins);
        }
        let Some(any) = any.filter(|_| !addresses.is_empty() && !logins.is_empty()) else {
            return [addresses, logins].concat();
        };
        // Who has a good address needs no password.
        let allowed = of_addresses(scope);
        let allowed = allowed.iter().take_while(|it| it.name() == "allow" && it.word(1) != "all");
        let mut allowed = Condition::any(allowed.map(|it| Condition::is("ClientIP", it.word(1))));
        let fronts = scene.fronts(scope);
        if !fronts.is_empty() {
            allowed = allowed.and(&clients(&fronts).negated());
            let reason = "who comes by a proxy in front has to log in, whatever the address";
            self.report.close(&any.span, reason);
        }
        if self.is_simple {
            // Whoever takes the rule for these addresses away leaves the password.
            let mut known = either("access", allowed, without_login(&logins), &any.span);
            known.name = Some(format!("{}-without-password", self.site));
            return vec![known, either("access", Condition::Always, logins, &any.span)];
        }
        let known = without_login(&logins).into_iter();
        let known = known.map(|item| Item { condition: allowed.clone(), ..item });
        let is_other = allowed.clone().negated();
        let with = |item: Item| Item { condition: is_other.and(&item.condition), ..item };
        logins.into_iter().map(with).chain(known).collect()
    }

    /// `allow` and `deny`: the first one counts that fits.
    fn addresses(&mut self, scope: &Scope<'_>, scene: &Scene) -> Vec<Item> {
        let all = scope.all(&["allow", "deny"]);
        let Some(first) = all.first() else { return Vec::new() };
        all.iter().for_each(|it| self.report.same(&it.span, &["http.middlewares.*.ipAllowList"]));
        let lines = of_addresses(scope);
        let length = lines.iter().take_while(|it| it.name() == "allow").count();
        let (allowed, rest) = lines.split_at(length);
        if allowed.iter().any(|it| it.word(1) == "all") {
            return Vec::new();
        }
        let is_plain = matches!(rest, [deny, ..] if deny.word(1) == "all");
        if is_plain && allowed.is_empty() {
            return vec![answer(Step::respond(403, &first.span), &first.span)];
        }
        let direct = match is_plain {
            true => {
                let ranges = allowed.iter().map(|it| it.word(1).to_owned()).collect();
                vec![steps(vec![self.allow_list(ranges, None, &first.span)], &first.span)]
            }
            false => in_turn(&lines),
        };
        let fronts = scene.fronts(scope);
        if fronts.is_empty() {
            return direct;
        }
        // Behind a proxy only `ipAllowList` finds the client's address, and only in `X-Forwarded-For`.
        let is_trusted = fronts.iter().all(|it| scene.trusted.contains(it));
        let strategy = scope.client_strategy().filter(|_| is_trusted);
        let mut is_behind = clients(&fronts);
        let behind = match strategy.zip(let_in(&lines)) {
            Some((strategy, ranges)) if !ranges.is_empty() => {
                // Without the header it is the proxy itself that asks, such as for its health checks.
                let header = ["X-Forwarded-For", "."].map(str::to_owned).to_vec();
                is_behind = is_behind.and(&Condition::Is("HeaderRegexp", header));
                steps(vec![self.allow_list(ranges, Some(strategy), &first.span)], &first.span)
            }
            _ => {
                let reason = "answers 403 to who comes by a proxy in front: nobody knows the client's address";
                let hint = "if the proxy sends X-Forwarded-For, use ipAllowList with ipStrategy";
                self.report.closed(&first.span, reason, hint);
                answer(Step::respond(403, &first.span), &first.span)
            }
        };
        vec![
            either("access", is_behind, vec![behind], &first.span),
            either("access", Condition::Always, direct, &first.span),
        ]
    }

    fn allow_list(&self, ranges: Vec<String>, strategy: Option<Tree>, span: &Span) -> Step {
        let options = Tree::of("sourceRange", ranges).with_some("ipStrategy", strategy);
        let wish = if self.is_simple { "clients" } else { &format!("{}-clients", self.site) };
        Step::middleware(wish, "ipAllowList", options, span)
    }

    fn logins(&mut self, scope: &Scope<'_>, scene: &mut Scene) -> Vec<Item> {
        let (mut items, mut steps) = (Vec::new(), Vec::new());
        if let Some(line) = scope.one("auth_basic").filter(|line| line.word(1) != "off") {
            let file = scope.one("auth_basic_user_file");
            self.report.same(&line.span, &["http.middlewares.*.basicAuth"]);
            file.iter().for_each(|it| {
                self.report.same(&it.span, &["http.middlewares.*.basicAuth.usersFile"])
            });
            let path = file.map(|file| file.word(1)).filter(|file| !file.contains('$'));
            let Some(path) = path else {
                self.report.closed(
                    &line.span,
                    "answers 403 to everybody: there is no file of users",
                    "",
                );
                return vec![answer(Step::respond(403, &line.span), &line.span)];
            };
            let path = self.path(path);
            let users = self.files.borrow().beside(&path);
            if users.is_none() && self.is_simple {
                let reason = format!("answers 403 to everybody: {path} is not here");
                self.report.closed(&line.span, &reason, "copy it as well, and import again");
                return vec![answer(Step::respond(403, &line.span), &line.span)];
            }
            let unknown = unusable_hashes(&users.unwrap_or_default());
            if let Some(line) = file.filter(|_| !unknown.is_empty()) {
                let reason = format!("{unknown} cannot log in: Ferrovia does not know such a hash");
                self.report.close(&line.span, &reason);
            }
            let options = Tree::of("usersFile", path);
            let options = match self.is_simple {
                true => options.with_some("removeHeader", hides_password(scope).then_some(true)),
                false => options.with("realm", line.word(1)),
            };
            steps.push(Step::middleware("password", "basicAuth", options, &line.span));
        }
        if let Some(line) = scope.one("auth_request").filter(|line| line.word(1) != "off") {
            items.extend(self.without_login_server(line, scope, scene));
            match self.login(line, scope, scene) {
                Ok(login) => steps.extend(login),
                Err(reason) => {
                    let reason = format!("answers 403 to everybody: {reason}");
                    self.report.closed(&line.span, &reason, "see the middleware forwardAuth");
                    return vec![answer(Step::respond(403, &line.span), &line.span)];
                }
            }
        }
        if let Some(refusal) = self.unknown_login(scope) {
            return vec![refusal];
        }
        let span = match scope.all(&["auth_basic", "auth_request"]).first() {
            Some(line) if !steps.is_empty() => line.span.clone(),
            _ => return Vec::new(),
        };
        items.push(Item::new(Condition::Always, Effect::Steps(steps), &span));
        items
    }

    /// Refuses everybody if nginx asks more of certificates than Ferrovia does. It does so before all else.
    pub(super) fn unverified_clients(&mut self, scope: &Scope<'_>, scene: &Scene) -> Option<Item> {
        let line = stricter_verification(scope)?;
        if !scene.is_tls || !asks_certificates(scope) {
            self.report.same(&line.span, &[]);
            return None;
        }
        let reason = format!("answers 403 to everybody: Ferrovia has no {:?}", line.name());
        self.report.closed(
            &line.span,
            &reason,
            "give clients new certificates of another authority",
        );
        Some(answer(Step::respond(403, &line.span), &line.span))
    }

    /// `limit_req` and `limit_conn`
    fn limits(&mut self, scope: &Scope<'_>, scene: &Scene) -> Vec<Item> {
        let is_trusted = scene.fronts(scope).iter().all(|it| scene.trusted.contains(it));
        let client = scope.client_strategy().filter(|_| is_trusted && !scene.knows_clients);
        let client = client.map(|strategy| Tree::of("ipStrategy", strategy));
        let mut items = Vec::new();
        for line in scope.all(&["limit_req"]) {
            let zone = line.option("zone").and_then(|zone| self.zones.get(zone)).cloned();
            let Some((zone, rate)) =
                zone.and_then(|it| Some((it.clone(), it.option("rate")?.to_owned())))
            else {
                self.report.missing(&line.span, "requests are not limited here", "see rateLimit");
                continue;
            };
            let (number, unit) = rate.split_once('/').unwrap_or((&rate, "s"));
            let number = number.trim_end_matches('r').parse::<i64>().unwrap_or(1);
            let burst = line.option("burst").and_then(|it| it.parse::<i64>().ok()).unwrap_or(0);
            let mut options = Tree::of("average", number);
            if unit == "m" {
                options = options.with("period", "1m");
            }
            options = options.with_some("burst", (burst > 0).then_some(burst + 1));
            options = options.with_some("sourceCriterion", self.source(&zone).or(client.clone()));
            self.report.same(&line.span, &["http.middlewares.*.rateLimit"]);
            self.report.same(&zone.span, &["http.middlewares.*.rateLimit"]);
            if scope.word("limit_req_status") != Some("429") {
                self.report.close(&line.span, "who asks too often gets a 429, not a 503");
            }
            if burst > 0 && !line.has("nodelay") {
                self.report
                    .close(&line.span, "requests above the rate are answered at once, not later");
            }
            let step = Step::middleware("not-too-often", "rateLimit", options, &line.span);
            items.push(Item::new(Condition::Always, Effect::Steps(vec![step]), &line.span));
        }
        for line in scope.all(&["limit_conn"]) {
            let zone = self.zones.get(line.word(1)).cloned();
            let amount = line.word(2).parse::<i64>().unwrap_or(1);
            let source = zone.as_ref().and_then(|zone| self.source(zone));
            let source = source.or(client.clone());
            let source = source.unwrap_or_else(|| Tree::of("ipStrategy", Tree::new()));
            let options = Tree::of("amount", amount).with("sourceCriterion", source);
            self.report.close(&line.span, "who asks too much at a time gets a 429, not a 503");
            zone.iter()
                .for_each(|it| self.report.same(&it.span, &["http.middlewares.*.inFlightReq"]));
            let step = Step::middleware("not-too-many", "inFlightReq", options, &line.span);
            items.push(Item::new(Condition::Always, Effect::Steps(vec![step]), &line.span));
        }
        items
    }

    /// Whose requests are counted together; `None`: those of an address.
    fn source(&mut self, zone: &Directive) -> Option<Tree> {
        match zone.word(1) {
            "$binary_remote_addr" | "$remote_addr" => None,
            "$server_name" | "$host" | "$http_host" => Some(Tree::of("requestHost", true)),
            key => match key.strip_prefix("$http_") {
                Some(name) => Some(Tree::of("requestHeaderName", name.replace('_', "-"))),
                None => {
                    self.report.close(&zone.span, "requests of an address are counted together");
                    None
                }
            },
        }
    }
}

/// Names those users in a file whose hashes `basicAuth` does not know.
fn unusable_hashes(users: &str) -> String {
    let is_known = |hash: &str| HASHES.iter().any(|start| hash.starts_with(start));
    let users = users.lines().filter(|line| !line.starts_with('#'));
    let users = users.filter_map(|line| line.split_once(':'));
    let names: Vec<&str> = users.filter(|it| !is_known(it.1)).map(|it| it.0).collect();
    match &names[..] {
        [names @ .., more] if names.len() > NAMES_MAX => {
            format!("{more} and {} more users", names.len())
        }
        names => names.join(", "),
    }
}

/// The methods that `limit_except` leaves alone.
pub(super) fn unlimited(line: &Directive) -> Condition {
    let mut methods = line.arguments();
    if methods.contains(&"GET") {
        methods.push("HEAD");
    }
    Condition::any(methods.into_iter().map(|it| Condition::is("Method", it)))
}

/// What happens to requests that meet a condition; the first item of a group counts that does.
fn either(group: &'static str, condition: Condition, inner: Vec<Item>, span: &Span) -> Item {
    Item { group: Some(group), ..Item::new(condition, Effect::Enter(inner), span) }
}

/// The lines of `allow` and `deny` that are about addresses: nobody comes by a socket of the machine.
fn of_addresses<'a>(scope: &Scope<'a>) -> Vec<&'a Directive> {
    let lines = scope.all(&["allow", "deny"]).into_iter();
    lines.filter(|it| it.word(1) != "unix:").collect()
}

fn clients(ranges: &[String]) -> Condition {
    Condition::any(ranges.iter().map(|it| Condition::is("ClientIP", it.as_str())))
}

/// Compares the address with one line after the other.
fn in_turn(lines: &[&Directive]) -> Vec<Item> {
    let mut items = Vec::new();
    for (index, line) in lines.iter().enumerate() {
        let condition = match line.word(1) {
            "all" => Condition::Always,
            range => Condition::is("ClientIP", range),
        };
        let effect = match line.name() {
            "deny" => Effect::Answer(vec![Step::respond(403, &line.span)]),
            _ => Effect::Skip(lines.len() - index - 1),
        };
        items.push(Item::new(condition, effect, &line.span));
    }
    items
}

/// Beginnings of the hashes that `basicAuth` knows.
const HASHES: [&str; 4] = ["$2", "$1$", "$apr1$", "{SHA}"];
const NAMES_MAX: usize = 5;
