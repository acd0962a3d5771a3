//! Reads the reason for a refused request from the answer of a store, or of a proxy before it.

use bbolt::shorten;
use http::request::Parts;
use percent_encoding::percent_decode_str;

/// Elements with the text of an error. Azure and Google have the real cause only in the last two.
const TEXT_ELEMENTS: [&str; 3] = ["Message", "AuthenticationErrorDetail", "Details"];

/// How the listings of S3 and Google, and of Azure, begin.
const LISTING_ROOTS: [&str; 2] = ["<ListBucketResult", "<EnumerationResults"];

/// The crate `object_store` has no public type for an answer, and writes its status and its body after these words.
const BEFORE_STATUS: &str = "status code: ";

/// Shorter values are no secrets, and would match ordinary words.
const MIN_SECRET_LEN: usize = 8;

/// The answer in an error of the crate `object_store`. All its parts are empty if the request got no answer.
pub(super) struct Answer(String);

impl Answer {
    pub(super) fn of(error: &object_store::Error) -> Self {
        Self(error.to_string())
    }

    pub(super) fn contains(&self, text: &str) -> bool {
        self.0.contains(text)
    }

    pub(super) fn element(&self, name: &str) -> Option<&str> {
        xml_text(&self.0, name)
    }

    /// Returns the store's name for the error, such as `AccessDenied`.
    pub(super) fn code(&self) -> &str {
        self.element("Code").unwrap_or_default()
    }

    /// Returns the HTTP status, such as `403 Forbidden`.
    pub(super) fn status(&self) -> &str {
        self.split().0
    }

    /// Returns whether the whole object has come in place of a range. Some stores do that for an empty object.
    pub(super) fn ignores_range(&self) -> bool {
        self.contains("non-partial response")
    }

    /// Returns whether the answer has a body that no store would send, such as the page of a firewall.
    pub(super) fn is_foreign(&self) -> bool {
        self.code().is_empty() && !self.split().1.trim().is_empty()
    }

    /// Returns the code and the message on one short line, or else the words of the body.
    pub(super) fn reason(&self) -> Option<String> {
        let text = if self.is_foreign() {
            strip_tags(self.split().1)
        } else {
            let texts: Vec<_> = TEXT_ELEMENTS.iter().filter_map(|name| self.element(name)).collect();
            format!("{}: {}", self.code(), texts.join(" "))
        };
        Some(to_line(&text)).filter(|reason| !reason.is_empty())
    }

    fn split(&self) -> (&str, &str) {
        self.0.split_once(BEFORE_STATUS).and_then(|(_, rest)| rest.split_once(':')).unwrap_or_default()
    }
}

/// Returns the text of the first XML element `name` in `text`, which is the error message of a store.
pub(super) fn xml_text<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    rest.split_once("</").map(|(content, _)| content)
}

/// A web page has come in place of a successful answer. The field has its text.
#[derive(Debug, thiserror::Error)]
#[error("a web page has answered in its place, maybe that of a proxy or a firewall, and says \"{0}\"")]
pub(super) struct WebPage(String);

impl WebPage {
    /// Finds a page in a body that should be empty or XML. It would pass for a deletion. As a listing, anything but the
    /// store's own document would pass for an empty one.
    pub(super) fn find(body: &[u8], is_listing: bool, secrets: &Secrets) -> Option<Self> {
        let has = |tag: &str| body.windows(tag.len()).any(|bytes| bytes.eq_ignore_ascii_case(tag.as_bytes()));
        let is_page = if is_listing { !LISTING_ROOTS.into_iter().any(has) } else { has("<html") };
        is_page.then(|| Self(to_line(&strip_tags(&secrets.hide(body)))))
    }
}

/// Returns escaped text as one short line.
pub(super) fn to_line(escaped: &str) -> String {
    let text = quick_xml::escape::unescape(escaped).unwrap_or(escaped.into());
    let is_space = |c: char| c.is_whitespace() || c.is_control();
    let words: Vec<_> = text.split(is_space).filter(|word| !word.is_empty()).collect();
    shorten(words.join(" ").trim_end_matches(':'))
}

/// Returns the visible text of an HTML page. Other text stays as it is.
fn strip_tags(page: &str) -> String {
    let body = page.find("<body").and_then(|start| page.get(start..)).unwrap_or(page);
    let mut parts = body.split('<');
    let start = parts.next();
    let rest = parts
        .filter(|part| !part.starts_with("style") && !part.starts_with("script"))
        .map(|part| part.split_once('>').map_or(part, |(_, text)| text));
    start.into_iter().chain(rest).collect::<Vec<_>>().join(" ")
}

/// The tokens, keys and signatures of a request. An error can repeat them, and would carry them into logs and pings.
pub(super) struct Secrets(Vec<String>);

impl Secrets {
    pub(super) fn of(request: &Parts) -> Self {
        let is_secret = |name: &str| {
            let name = name.to_ascii_lowercase();
            ["authorization", "token", "sig", "signature", "-key"].iter().any(|end| name.ends_with(end))
        };
        let headers = request.headers.iter().filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)));
        let query = request.uri.query().unwrap_or_default().split('&').filter_map(|pair| pair.split_once('='));
        let values = headers.chain(query).filter(|(name, _)| is_secret(name)).map(|(_, value)| value);
        // The secret of `Authorization` is its last part, as in `SharedKey ACCOUNT:SECRET` or `... Signature=SECRET`.
        let secrets = values.filter_map(|value| value.rsplit([' ', ':']).next()?.rsplit("Signature=").next());
        let spellings =
            secrets.flat_map(|secret| [secret.to_owned(), percent_decode_str(secret).decode_utf8_lossy().into()]);
        Self(spellings.filter(|secret| secret.len() >= MIN_SECRET_LEN).collect())
    }

    pub(super) fn hide(&self, body: &[u8]) -> String {
        self.0.iter().fold(String::from_utf8_lossy(body).into_owned(), |text, secret| text.replace(secret, "***"))
    }
}
