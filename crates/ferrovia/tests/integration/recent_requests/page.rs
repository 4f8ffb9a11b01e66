//! The Requests page in a real browser.

use testkit::browser::Browser;

use super::Fixture;

fn wait_for_rows(browser: &mut Browser, rows: usize) {
    browser.wait_for(&format!(
        "document.querySelectorAll('.request-table tbody tr').length === {rows}"
    ));
}

#[test]
fn error_chart_links_to_requests_and_their_causes() {
    let Some(mut browser) = Browser::start() else { return };
    let proxy = Fixture::start();
    proxy.send(1, "a.test", "/");
    proxy.send(1, "down.test", "/");
    browser.navigate(&format!("http://{}/dashboard/", proxy.site.api()));
    browser.click_when_present("[name=range][value='24']");
    browser.click_when_present("[aria-label=Errors] summary");
    browser.wait_for(r"/Errors: \d h/.test(document.body.innerText)");
    browser.evaluate(
        "document.querySelector('[aria-label=Errors] svg')
            .dispatchEvent(new MouseEvent('click', { clientX: innerWidth }))",
    );
    wait_for_rows(&mut browser, 1);
    browser.wait_for_text("Only editors and owners see client addresses.");
    browser.click_when_present(".request-table button");
    browser.wait_for_text("connect_refused: ");
    browser.wait_for_text("Before upstream");
    browser.click_when_present(".request-head button");

    // The tail shows a new request, which its ID finds.
    browser.click_when_present(".filter-chips > :last-child");
    wait_for_rows(&mut browser, 2);
    let id = proxy.send(1, "a.test", "/?q=attack");
    wait_for_rows(&mut browser, 3);
    browser.evaluate("document.querySelector('[name=id]').focus()");
    browser.type_text(&id);
    wait_for_rows(&mut browser, 1);
    browser.click_when_present(".request-table button");
    browser.click_when_present(".request-reason a[href*=search]");
    browser.wait_for_text("ARGS:q");
    assert_eq!(browser.take_page_errors(), Vec::<String>::new());
}
