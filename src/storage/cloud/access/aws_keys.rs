//! The sources of AWS keys that change over time.

use std::future::ready;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};

use http::{Method, StatusCode};
use object_store::aws::{AwsAuthorizer, AwsCredential};
use serde::Deserialize;

use super::provider::{Fetched, Lease, NoCredentials, Provider, parse_end, renewing};
use super::read_token;
use super::service::{Failure, Service, form, parse_json, printable, request};
use crate::base::error::Result;
use crate::storage::cloud::answer::xml_text;
use crate::storage::cloud::setting::{Setting, split_words};

/// Keys as a metadata service, STS or a `credential_process` returns them.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Answer {
    access_key_id: String,
    secret_access_key: String,
    session_token: Option<String>,
    /// The name of the session token in the answer of a metadata service.
    token: Option<String>,
    expiration: Option<String>,
}

impl Answer {
    fn from_json(json: &[u8]) -> Fetched<AwsCredential> {
        parse_json::<Self>(json, "AccessKeyId and SecretAccessKey")?.into_lease()
    }

    fn from_xml(xml: &[u8]) -> Fetched<AwsCredential> {
        let xml = String::from_utf8_lossy(xml);
        let get = |name| Some(quick_xml::escape::unescape(xml_text(&xml, name)?).ok()?.into_owned());
        let keys = get("AccessKeyId").zip(get("SecretAccessKey"));
        let (access_key_id, secret_access_key) = keys.ok_or(NoCredentials("the answer has no keys".to_owned()))?;
        let (session_token, expiration) = (get("SessionToken"), get("Expiration"));
        Self { access_key_id, secret_access_key, session_token, token: None, expiration }.into_lease()
    }

    fn into_lease(self) -> Fetched<AwsCredential> {
        let token = self.session_token.or(self.token);
        let token = token.as_deref().filter(|token| !token.is_empty()).map(printable).transpose()?;
        let keys = AwsCredential { key_id: printable(&self.access_key_id)?, secret_key: self.secret_access_key, token };
        Ok(Lease { value: Arc::new(keys), end: self.expiration.as_deref().map(parse_end).transpose()? })
    }
}

/// Returns the keys of a file, which is read for each request. So another program can renew them while a recorder runs.
/// While the file is incomplete, the last keys are used.
pub(super) fn rereading(
    first: AwsCredential,
    read: impl Fn() -> Option<AwsCredential> + Send + Sync + 'static,
) -> Provider<AwsCredential> {
    renewing(Mutex::new(Arc::new(first)), move |last| {
        let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(keys) = read() {
            *last = Arc::new(keys);
        }
        ready(Ok(Lease::once(Arc::clone(&last))))
    })
}

pub(super) fn missing(reason: &'static str) -> Provider<AwsCredential> {
    renewing(reason, |reason| ready(Err(NoCredentials(reason.to_string()))))
}

/// Returns the keys that a `credential_process` prints.
pub(super) fn process(command: &Setting) -> Result<Provider<AwsCredential>> {
    let words =
        split_words(&command.raw.to_string_lossy()).ok_or_else(|| command.invalid("has a quote that is not closed"))?;
    Ok(renewing(words, async |words| {
        tokio::task::spawn_blocking(move || run(&words)).await.map_err(|error| NoCredentials(error.to_string()))?
    }))
}

fn run(words: &[String]) -> Fetched<AwsCredential> {
    let (program, arguments) = words.split_first().ok_or(NoCredentials("the command is empty".to_owned()))?;
    // The standard input of this process can be a snapshot.
    let variables = crate::storage::cloud::Variables::current();
    let output = Command::new(program).args(arguments).env_clear().envs(variables.iter()).stdin(Stdio::null()).output();
    let output = output.map_err(|error| NoCredentials(format!("{program} can't be started: {error}")))?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        let last_line = errors.trim().lines().last().unwrap_or("no message");
        return Err(NoCredentials(format!("{program} ended with {}: {last_line}", output.status)));
    }
    Answer::from_json(&output.stdout)
}

/// The Security Token Service, which gives out the keys of roles.
pub(super) struct Sts {
    pub(super) service: Service,
    pub(super) url: String,
    pub(super) region: String,
}

/// The parameters of the request that assumes a role.
pub(super) struct Role {
    parameters: Vec<(&'static str, String)>,
    session: Option<String>,
}

impl Role {
    pub(super) fn new(arn: &Setting, session: Option<Setting>) -> Self {
        let parameters = vec![("Version", "2011-06-15".to_owned()), ("RoleArn", arn.text.clone())];
        Self { parameters, session: session.map(|session| session.text) }
    }

    pub(super) fn add(&mut self, name: &'static str, setting: Option<Setting>) {
        self.parameters.extend(setting.map(|setting| (name, setting.text)));
    }

    fn fields<'a>(&'a self, default_session: &'a str, more: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
        let session = ("RoleSessionName", self.session.as_deref().unwrap_or(default_session));
        let parameters = self.parameters.iter().map(|(name, value)| (*name, value.as_str()));
        more.iter().copied().chain(parameters).chain([session]).collect()
    }
}

/// Returns the keys of a role that trusts the token in a file, such as that of a Kubernetes service account.
pub(super) fn web_identity(sts: Sts, role: Role, token_file: Setting) -> Provider<AwsCredential> {
    renewing((sts, role, token_file), async |state| {
        let (sts, role, token_file) = &*state;
        let token = read_token(token_file)?;
        let fields =
            role.fields("WebIdentitySession", &[("Action", "AssumeRoleWithWebIdentity"), ("WebIdentityToken", &token)]);
        Answer::from_xml(&sts.service.fetch(form(&sts.url, &fields)?).await?)
    })
}

/// Returns the keys of a role that trusts other keys.
pub(super) fn assumed(sts: Sts, role: Role, source: Provider<AwsCredential>) -> Provider<AwsCredential> {
    renewing((sts, role, source), async |state| {
        let (sts, role, source) = &*state;
        let (mut request, keys) =
            (form(&sts.url, &role.fields("dcos-etcd", &[("Action", "AssumeRole")]))?, source.get_credential().await?);
        AwsAuthorizer::new(&keys, "sts", &sts.region).try_authorize(&mut request, None)?;
        Answer::from_xml(&sts.service.fetch(request).await?)
    })
}

/// Returns the keys of a task in ECS or a pod in EKS.
pub(super) fn container(
    service: Service,
    url: String,
    token_file: Option<Setting>,
    token: Option<String>,
) -> Provider<AwsCredential> {
    renewing((service, url, token_file, token), async |state| {
        let (service, url, token_file, token) = &*state;
        let token = token_file.as_ref().map(read_token).transpose()?.or_else(|| token.clone());
        let header = token.as_deref().map(|token| ("authorization", token));
        Answer::from_json(&service.fetch(request(Method::GET, url, header.as_slice())?).await?)
    })
}

/// Returns the keys of the role of an EC2 instance.
pub(super) fn machine(service: Service, url: String, allows_v1: bool) -> Provider<AwsCredential> {
    renewing((service, url, allows_v1), async |state| {
        let (service, url, allows_v1) = &*state;
        let lifetime = [("x-aws-ec2-metadata-token-ttl-seconds", "600")];
        let roles_url = format!("{url}/latest/meta-data/iam/security-credentials/");
        let token = match service.fetch(request(Method::PUT, &format!("{url}/latest/api/token"), &lifetime)?).await {
            Ok(token) => Some(printable(&String::from_utf8_lossy(&token))?),
            Err(refusal) => match refusal.kind {
                Failure::Status(StatusCode::FORBIDDEN | StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED)
                    if *allows_v1 =>
                {
                    None
                }
                // The hop limit of the instance can keep the token from reaching a container.
                Failure::Silent
                    if *allows_v1 && service.attempt(request(Method::GET, &roles_url, &[])?, 1).await.is_ok() =>
                {
                    None
                }
                _ => return Err(refusal.into()),
            },
        };
        let header = token.as_deref().map(|token| ("x-aws-ec2-metadata-token", token));
        let roles = service.fetch(request(Method::GET, &roles_url, header.as_slice())?).await?;
        let role = printable(String::from_utf8_lossy(&roles).lines().next().unwrap_or_default())?;
        Answer::from_json(&service.fetch(request(Method::GET, &(roles_url + &role), header.as_slice())?).await?)
    })
}
