//! The console's files, embedded in the program.

use std::sync::LazyLock;

/// Its links are relative, so that a proxy can serve it under a path prefix.
const PAGE: &str = include_str!("web/index.html");
static PAGE_IN_FOLDER: LazyLock<String> = LazyLock::new(|| PAGE.replace("=\"console/", "=\""));
const HTML: &str = "text/html; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The content type and the content of the file at a request path.
pub(super) fn find(path: &str) -> Option<(&'static str, &'static str)> {
    Some(match path {
        "/" | "/console" => (HTML, PAGE),
        "/console/" => (HTML, PAGE_IN_FOLDER.as_str()),
        "/console/style.css" => ("text/css; charset=utf-8", include_str!("web/style.css")),
        "/console/icon.svg" => ("image/svg+xml", include_str!("web/icon.svg")),
        "/console/actions.js" => (SCRIPT, include_str!("web/actions.js")),
        "/console/api.js" => (SCRIPT, include_str!("web/api.js")),
        "/console/chart.js" => (SCRIPT, include_str!("web/chart.js")),
        "/console/dialog.js" => (SCRIPT, include_str!("web/dialog.js")),
        "/console/dom.js" => (SCRIPT, include_str!("web/dom.js")),
        "/console/fix.js" => (SCRIPT, include_str!("web/fix.js")),
        "/console/format.js" => (SCRIPT, include_str!("web/format.js")),
        "/console/group.js" => (SCRIPT, include_str!("web/group.js")),
        "/console/history.js" => (SCRIPT, include_str!("web/history.js")),
        "/console/locations.js" => (SCRIPT, include_str!("web/locations.js")),
        "/console/main.js" => (SCRIPT, include_str!("web/main.js")),
        "/console/site-actions.js" => (SCRIPT, include_str!("web/site-actions.js")),
        "/console/sites.js" => (SCRIPT, include_str!("web/sites.js")),
        "/console/streams.js" => (SCRIPT, include_str!("web/streams.js")),
        "/console/timeline.js" => (SCRIPT, include_str!("web/timeline.js")),
        _ => return None,
    })
}
