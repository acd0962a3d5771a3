//! The settings for S3, with the precedence of the command `aws`.

use std::path::PathBuf;
use std::sync::Arc;

use object_store::aws::AmazonS3ConfigKey as Key;
use object_store::aws::{AmazonS3Builder, AwsCredential};
use object_store::{RetryConfig, StaticCredentialProvider};

use super::aws_keys::{self, Role, Sts};
use super::aws_profile::{Keys, Profile, Profiles};
use super::ini::{self, IniFile};
use super::provider::{Provider, explained, named};
use super::service::Service;
use super::{Bucket, Options, Origin, RETRIES, incomplete, unsupported};
use crate::base::advice::shell_word;
use crate::base::error::{Error, Result};
use crate::storage::cloud::http::HttpsClient;
use crate::storage::cloud::region::RegionFollower;
use crate::storage::cloud::setting::Setting;

type Found = (Provider<AwsCredential>, Origin);

/// Maximum number of roles that are assumed one after the other. More are a loop.
const MAX_CHAIN_LEN: usize = 8;

pub(super) fn connect(bucket: &str) -> Result<Bucket> {
    let mut options = Options::from_env("AWS_")?;
    options.fill(Key::Token, Setting::var("AWS_SECURITY_TOKEN"));
    let name = Profiles::selected();
    let paths = Profiles::paths();
    // Complete credentials in the environment work whatever is wrong with the files.
    let has = |key| options.get(key).is_some();
    let has_identity = has(Key::WebIdentityTokenFile) && has(Key::RoleArn);
    let is_complete = has(Key::AccessKeyId) || has_identity || options.is_on(Key::SkipSignature)?;
    let pass_over = |error: Error| {
        log::warn!("the profile is not used: {error}");
        if is_complete { Ok(()) } else { Err(error) }
    };
    let profiles = Profiles::read(&paths).map(Some).or_else(|error| pass_over(error).map(|()| None))?;
    let profile = match (&profiles, &name) {
        (Some(profiles), Some(name)) => {
            profiles.require(name).map(Some).or_else(|error| pass_over(error).map(|()| None))?
        }
        (Some(profiles), None) => profiles.find("default"),
        (None, _) => None,
    };
    let mut settings = Settings { options, profiles: profiles.as_ref(), profile, paths: &paths };
    settings.complete(bucket)?;

    let client = HttpsClient::new(settings.get("AWS_CA_BUNDLE", "ca_bundle"))?;
    let outage_wait = settings.max_attempts().is_none().then(|| client.outage_wait());
    let (provider, origin) = settings.credentials(&client)?;
    let follower = RegionFollower::new(client, Arc::clone(&provider), settings.region());
    let builder =
        AmazonS3Builder::new().with_http_connector(follower).with_credentials(provider).with_bucket_name(bucket);
    // `warn_about_addressing` has one rule for dual stack, whether it is set in a variable or in a profile.
    settings
        .options
        .0
        .retain(|(key, _)| !matches!(key, Key::Bucket | Key::DisableBulkDelete | Key::UseDualstackEndpoint));
    let build = |builder| settings.options.build(&builder, AmazonS3Builder::with_config, AmazonS3Builder::build);
    let builder = builder.with_retry(settings.retries()?);
    let store = build(builder.clone().with_disable_bulk_delete(true))?;
    let bulk_store = build(builder)?;
    Ok(Bucket { store: Arc::new(store), bulk_store: Some(Arc::new(bulk_store)), origin, outage_wait })
}

/// The variables, and the profile that they select.
struct Settings<'a> {
    options: Options<Key>,
    profiles: Option<&'a Profiles>,
    profile: Option<Profile<'a>>,
    paths: &'a [PathBuf; 2],
}

impl Settings<'_> {
    /// Returns a variable, or else a key of the profile.
    fn get(&self, variable: &str, key: &str) -> Option<Setting> {
        Setting::var(variable).or_else(|| self.in_profile(key))
    }

    fn in_profile(&self, key: &str) -> Option<Setting> {
        self.profile.as_ref()?.get(key)
    }

    fn is_on(&self, variable: &str, key: &str) -> Result<bool> {
        self.get(variable, key).as_ref().map_or(Ok(false), Setting::flag)
    }

    /// Returns a switch if it is on. The AWS tools take every value but `true` as off.
    fn switch(&self, variable: &str, key: &str) -> Option<Setting> {
        self.get(variable, key).filter(|switch| switch.is("true"))
    }

    fn ignoring_endpoints(&self) -> Option<Setting> {
        self.switch("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "ignore_configured_endpoint_urls")
    }

    /// Returns the domain of the servers in the region.
    fn domain(&self) -> &'static str {
        match self.region().split('-').next() {
            Some("cn") => "amazonaws.com.cn",
            Some("eusc") => "amazonaws.eu",
            _ => "amazonaws.com",
        }
    }

    fn region(&self) -> &str {
        self.options.get(Key::Region).map_or("us-east-1", |region| &region.text)
    }

    /// Returns the address of a service, unless it is the one of AWS.
    fn endpoint(&self, key: Key, service: &str) -> Result<Option<Setting>> {
        match (self.options.get(key).or(self.options.get(Key::Endpoint)), &self.profile) {
            (Some(endpoint), _) => Ok(Some(endpoint.clone())),
            (None, Some(profile)) if self.ignoring_endpoints().is_none() => profile.endpoint(service),
            _ => Ok(None),
        }
    }

    /// Adds the options in the profile, and checks all values that become part of a request.
    fn complete(&mut self, bucket: &str) -> Result<()> {
        if let Some(switch) = self.ignoring_endpoints() {
            for (_, url) in self.options.0.extract_if(.., |(_, url)| url.name.starts_with("AWS_ENDPOINT_URL")) {
                url.warn(&format!("is not used, because {} is true; unset one of them", switch.name));
            }
        }
        let endpoint = self.endpoint(Key::S3Endpoint, "s3")?;
        let region = self.get("AWS_DEFAULT_REGION", "region");
        self.options.fill(Key::Region, region);
        // The regions of other servers have all kinds of names.
        let is_other = endpoint.is_some() && !self.options.is_on(Key::S3Express)?;
        self.options.check(&[Key::Region], if is_other { Setting::ascii } else { Setting::label })?;
        self.options.fill(Key::S3Endpoint, endpoint);
        self.options.check(&[Key::S3Endpoint], Setting::base_url)?;
        self.warn_about_addressing(bucket)?;
        // The crate `object_store` has only one domain.
        if self.domain() != "amazonaws.com" && !self.options.is_on(Key::S3Express)? {
            let is_virtual = self.options.is_on(Key::VirtualHostedStyleRequest)?;
            let bucket = if is_virtual { format!("{bucket}.") } else { String::new() };
            let url = format!("https://{bucket}s3.{}.{}", self.region(), self.domain());
            self.options.fill(Key::S3Endpoint, Setting::new("the region", url));
        }
        // Amazon refuses a write without a checksum if the bucket has Object Lock. The signature needs this hash anyway.
        // Not every other server knows the header.
        if self.is_amazon() {
            self.options.fill(Key::Checksum, Setting::new("the default checksum", "sha256"));
        }
        self.complete_encryption()
    }

    /// Returns whether the requests go to Amazon S3. Its domain also has the machines and load balancers of customers.
    fn is_amazon(&self) -> bool {
        let Some(endpoint) = self.options.get(Key::S3Endpoint) else { return true };
        let url = reqwest::Url::parse(&endpoint.text).ok();
        let service = url.as_ref().and_then(|url| url.domain()?.strip_suffix(self.domain())?.strip_suffix('.'));
        service.is_some_and(|service| service.split('.').any(|label| label.starts_with("s3")))
    }

    /// Names the settings with which the AWS tools would use another host. The same bucket is reached without them.
    fn warn_about_addressing(&self, bucket: &str) -> Result<()> {
        let in_block = |key| self.profile.as_ref()?.s3(key);
        let fips = self.switch("AWS_USE_FIPS_ENDPOINT", "use_fips_endpoint");
        let dual = in_block("use_dualstack_endpoint");
        let dual = dual.or(self.get("AWS_USE_DUALSTACK_ENDPOINT", "use_dualstack_endpoint")).filter(|on| on.is("true"));
        let accelerate = in_block("use_accelerate_endpoint").filter(|on| on.is("true"));
        let is_virtual = self.options.is_on(Key::VirtualHostedStyleRequest)?;
        let mut ignored = vec![in_block("addressing_style").filter(|style| style.is("virtual") && !is_virtual)];
        let url = if let Some(endpoint) = self.options.get(Key::S3Endpoint) {
            // With an IP address, the AWS tools put the bucket into the path too.
            let Some(url) = reqwest::Url::parse(&endpoint.text).ok().filter(|url| url.domain().is_some()) else {
                return Ok(());
            };
            url.origin().ascii_serialization().replacen("://", &format!("://{bucket}."), 1)
        } else {
            let stack = if dual.is_some() { ".dualstack" } else { "" };
            let host = match (&fips, &accelerate) {
                (Some(_), _) => format!("s3-fips{stack}.{}", self.region()),
                (None, Some(_)) => format!("s3-accelerate{stack}"),
                (None, None) => format!("s3{stack}.{}", self.region()),
            };
            ignored.extend([fips, dual, accelerate]);
            format!("https://{bucket}.{host}.{}", self.domain())
        };
        for setting in ignored.into_iter().flatten() {
            setting.warn(&format!(
                "is not supported, and has no effect; set AWS_VIRTUAL_HOSTED_STYLE_REQUEST=true and \
                 AWS_ENDPOINT_URL_S3={url}"
            ));
        }
        Ok(())
    }

    /// The crate `object_store` ignores a key that does not fit the kind of encryption.
    fn complete_encryption(&mut self) -> Result<()> {
        let key = |name: &str| name.parse::<Key>().map_err(|error| Error::invalid_argument(error.to_string()));
        let kind_key = key("aws_server_side_encryption")?;
        let kms_key = self.options.get(key("aws_sse_kms_key_id")?).cloned();
        self.options.fill(kind_key, kms_key.as_ref().map(|kms_key| kms_key.with_text("aws:kms")));
        let kind = self.options.get(kind_key).map_or("", |kind| &kind.text);
        for (given, needed) in
            [(kms_key.as_ref(), "aws:kms"), (self.options.get(key("aws_sse_customer_key_base64")?), "sse-c")]
        {
            if let Some(given) = given.filter(|_| !kind.starts_with(needed)) {
                return Err(
                    given.invalid(&format!("needs AWS_SERVER_SIDE_ENCRYPTION={needed}; set it, or unset the key"))
                );
            }
        }
        Ok(())
    }

    fn max_attempts(&self) -> Option<Setting> {
        self.get("AWS_MAX_ATTEMPTS", "max_attempts")
    }

    fn retries(&self) -> Result<RetryConfig> {
        let Some(attempts) = self.max_attempts() else { return Ok(RETRIES) };
        let max_retries = attempts.text.parse::<usize>().ok().and_then(|attempts| attempts.checked_sub(1));
        let max_retries = max_retries.ok_or_else(|| attempts.invalid("must be a number from 1 on, such as 9"))?;
        Ok(RetryConfig { max_retries, ..RETRIES })
    }

    fn credentials(&self, client: &HttpsClient) -> Result<Found> {
        if self.options.is_on(Key::SkipSignature)? {
            let none = AwsCredential { key_id: String::new(), secret_key: String::new(), token: None };
            return Ok((Arc::new(StaticCredentialProvider::new(none)), Origin::new("AWS_SKIP_SIGNATURE (none)")));
        }
        if let Some(found) = self.env_keys()? {
            if let Some(profile) = self.profile.as_ref().filter(|profile| profile.name != "default") {
                log::warn!("AWS_ACCESS_KEY_ID comes before the credentials of the profile '{}'", profile.name);
            }
            return Ok(found);
        }
        let is_role = self.in_profile("role_arn").is_some() && self.in_profile("web_identity_token_file").is_none();
        // The token and the role can each be in a variable or in the profile.
        let has_role = self.get("AWS_ROLE_ARN", "role_arn").is_some();
        let in_profile = self.in_profile("web_identity_token_file").filter(|_| has_role);
        if let Some(file) = self.options.get(Key::WebIdentityTokenFile).or(in_profile.as_ref()).filter(|_| !is_role) {
            let arn = self.get("AWS_ROLE_ARN", "role_arn").ok_or_else(|| incomplete(file, "AWS_ROLE_ARN"))?;
            let role = Role::new(&arn, self.get("AWS_ROLE_SESSION_NAME", "role_session_name"));
            return Ok(with_origin(aws_keys::web_identity(self.sts(client)?, role, file.clone()), &file.name));
        }
        if let Some(profile) = &self.profile
            && let Some(found) = self.profile_keys(profile, client, 0)?
        {
            return Ok(found);
        }
        if let Some(file) = Setting::var("AWS_CREDENTIAL_FILE") {
            return Err(unsupported(&file.name, "unset it, and enter its keys with 'aws configure'"));
        }
        if let Some(found) = ini::search(&ini::boto_paths(), boto_keys)? {
            return Ok(found);
        }
        if let Some(arn) = self.options.get(Key::RoleArn) {
            arn.warn("has no effect without AWS_WEB_IDENTITY_TOKEN_FILE, as in the AWS tools; set both or none");
        }
        self.profiles.map_or(Ok(()), Profiles::check_unused)?;
        self.container()?.map_or_else(|| self.machine(), Ok)
    }

    fn env_keys(&self) -> Result<Option<Found>> {
        let get = |key| self.options.get(key).cloned();
        let keys = (get(Key::AccessKeyId), get(Key::SecretAccessKey), get(Key::Token));
        let Some(keys) = check_keys(keys, ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"])? else {
            if let Some(token) = get(Key::Token) {
                log::warn!("{} has no effect without AWS_ACCESS_KEY_ID, as in the AWS tools", token.name);
            }
            return Ok(None);
        };
        let origin = match keys.token {
            Some(_) => Origin::token("AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN"),
            None => Origin::new("AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
        };
        Ok(Some((Arc::new(StaticCredentialProvider::new(keys)), origin)))
    }

    /// Returns the credentials of a profile, which `depth` other profiles use as their source.
    fn profile_keys(&self, profile: &Profile<'_>, client: &HttpsClient, depth: usize) -> Result<Option<Found>> {
        let refuse = |setting: Setting| {
            let name = shell_word(profile.name);
            let command = format!("aws configure export-credentials --profile {name}");
            let advice = format!(
                "run 'eval \"$({command} --format env)\"', or use a profile with 'credential_process = {command}'"
            );
            Err(unsupported(&setting.name, &advice))
        };
        let token_file = profile.get("web_identity_token_file");
        if let (Some(file), Some(arn)) = (&token_file, profile.get("role_arn")) {
            let role = Role::new(&arn, profile.get("role_session_name"));
            return Ok(Some(with_origin(aws_keys::web_identity(self.sts(client)?, role, file.clone()), &file.name)));
        }
        // The keys of a source come before its own role, so a profile can be its own source.
        let is_source = depth > 0 && profile.keys().is_some();
        if let Some(arn) = profile.get("role_arn").filter(|_| !is_source) {
            return profile.get("mfa_serial").map_or_else(|| self.role(profile, &arn, client, depth).map(Some), refuse);
        }
        for key in ["sso_account_id", "sso_role_name"] {
            if let Some(setting) = profile.get(key).filter(|_| !is_source) {
                return refuse(Setting { name: format!("the login with SSO ({})", setting.name), ..setting });
            }
        }
        if !profile.has_shared_keys() {
            if let Some(setting) = profile.get("login_session") {
                return refuse(setting);
            }
            if let Some(command) = profile.get("credential_process") {
                return Ok(Some(with_origin(aws_keys::process(&command)?, &command.name)));
            }
        }
        let Some((keys, file)) = file_keys(profile)? else {
            if let Some(file) = token_file {
                return Err(incomplete(&file, "role_arn"));
            }
            let sso = profile.get("sso_session").or(profile.get("sso_start_url"));
            return sso.map_or(Ok(None), refuse);
        };
        let origin = Origin::new(format!("the profile '{}' in {file}", profile.name));
        let (paths, name) = (self.paths.clone(), profile.name.to_owned());
        let read_again = move || Some(file_keys(&Profiles::read(&paths).ok()?.find(&name)?).ok()??.0);
        Ok(Some((aws_keys::rereading(keys, read_again), origin)))
    }

    fn role(&self, profile: &Profile<'_>, arn: &Setting, client: &HttpsClient, depth: usize) -> Result<Found> {
        let mut role = Role::new(arn, profile.get("role_session_name"));
        role.add("ExternalId", profile.get("external_id"));
        role.add("DurationSeconds", profile.get("duration_seconds"));
        let (source, _) = match (profile.get("source_profile"), profile.get("credential_source")) {
            (Some(name), _) if depth == MAX_CHAIN_LEN => return Err(name.invalid("is part of a loop of profiles")),
            (Some(name), _) => {
                let found = self.profile_keys(&profile.profiles.require(&name)?, client, depth + 1)?;
                found.ok_or_else(|| name.invalid("names a profile without credentials"))?
            }
            (None, Some(kind)) => match kind.text.to_ascii_lowercase().as_str() {
                "environment" => self.env_keys()?.ok_or_else(|| incomplete(&kind, "AWS_ACCESS_KEY_ID"))?,
                "ecscontainer" => {
                    self.container()?.ok_or_else(|| incomplete(&kind, "AWS_CONTAINER_CREDENTIALS_FULL_URI"))?
                }
                "ec2instancemetadata" => self.machine()?,
                _ => return Err(kind.invalid("must be Environment, EcsContainer or Ec2InstanceMetadata")),
            },
            (None, None) => return Err(incomplete(arn, "source_profile")),
        };
        Ok(with_origin(aws_keys::assumed(self.sts(client)?, role, source), &arn.name))
    }

    fn sts(&self, client: &HttpsClient) -> Result<Sts> {
        let region = self.region().to_owned();
        let url = match self.options.get(Key::StsEndpoint) {
            Some(url) => Some(url.clone()),
            None => self.endpoint(Key::StsEndpoint, "sts")?.filter(|url| !is_only_s3(url)),
        };
        let url = url.map_or_else(|| Ok(format!("https://sts.{region}.{}/", self.domain())), |url| url.url())?;
        Ok(Sts { service: Service::remote(client), url, region })
    }

    fn container(&self) -> Result<Option<Found>> {
        let get = |key| self.options.get(key);
        let setting = match (get(Key::ContainerCredentialsRelativeUri), get(Key::ContainerCredentialsFullUri)) {
            (Some(path), _) if path.text.starts_with('/') => {
                path.with_text(format!("http://169.254.170.2{}", path.text))
            }
            (Some(path), _) => return Err(path.invalid("must begin with a slash")),
            (None, Some(url)) => url.clone(),
            (None, None) => return Ok(None),
        };
        let token = Setting::var("AWS_CONTAINER_AUTHORIZATION_TOKEN").as_ref().map(Setting::ascii).transpose()?;
        let token_file = get(Key::ContainerAuthorizationTokenFile).cloned();
        let provider = aws_keys::container(Service::local()?, setting.url()?, token_file, token);
        Ok(Some(with_origin(provider, &setting.name)))
    }

    fn machine(&self) -> Result<Found> {
        let endpoint = self.get("AWS_EC2_METADATA_SERVICE_ENDPOINT", "ec2_metadata_service_endpoint");
        let mode = self.get("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE", "ec2_metadata_service_endpoint_mode");
        let is_ipv6 =
            mode.map_or_else(|| self.switch("AWS_IMDS_USE_IPV6", "imds_use_ipv6").is_some(), |mode| mode.is("ipv6"));
        let url = match self.options.get(Key::MetadataEndpoint).or(endpoint.as_ref()) {
            Some(endpoint) => endpoint.base_url()?,
            None if is_ipv6 => "http://[fd00:ec2::254]".into(),
            None => "http://169.254.169.254".into(),
        };
        let is_disabled = Setting::var("AWS_EC2_METADATA_DISABLED").as_ref().map_or(Ok(false), Setting::flag)?;
        let provider = if is_disabled {
            aws_keys::missing("AWS_EC2_METADATA_DISABLED is set")
        } else {
            let allows_v1 = !self.is_on("AWS_EC2_METADATA_V1_DISABLED", "ec2_metadata_v1_disabled")?;
            aws_keys::machine(Service::local()?, url, allows_v1)
        };
        let profile = self.profile.as_ref().map_or("default", |profile| profile.name).to_owned();
        let file = self.paths[0].clone();
        let explain = move |reason: &str| {
            format!(
                "no credentials were found; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the environment, or add \
                 keys to the profile '{profile}' in {} (the role of this machine: {reason})",
                file.display()
            )
        };
        Ok((explained(provider, explain), Origin::new("the role of this machine")))
    }
}

/// Returns whether an address for all services is one of S3 alone, which must not get the token of a web identity: a VPC
/// endpoint, or the variable of the crate `object_store`.
fn is_only_s3(url: &Setting) -> bool {
    url.text.contains(".amazonaws.com") || url.name == "AWS_ENDPOINT"
}

fn with_origin(provider: Provider<AwsCredential>, name: &str) -> Found {
    let origin = Origin::new(name);
    (named(provider, &origin), origin)
}

fn boto_keys(file: &IniFile) -> Result<Option<Found>> {
    let names = ["aws_access_key_id", "aws_secret_access_key"];
    let [id, secret] = names.map(|name| file.get("Credentials", name));
    let Some(keys) = check_keys((id, secret, None), names)? else { return Ok(None) };
    Ok(Some((Arc::new(StaticCredentialProvider::new(keys)), Origin::new(file.path.display().to_string()))))
}

/// Returns the keys that a profile contains, and the path of their file.
fn file_keys(profile: &Profile<'_>) -> Result<Option<(AwsCredential, String)>> {
    let Some((keys, file)) = profile.keys() else { return Ok(None) };
    let keys = check_keys(keys, ["aws_access_key_id", "aws_secret_access_key"])?;
    Ok(keys.map(|keys| (keys, file.path.display().to_string())))
}

fn check_keys(keys: Keys, [id_name, secret_name]: [&str; 2]) -> Result<Option<AwsCredential>> {
    match keys {
        (Some(id), Some(secret), token) => {
            let token = token.as_ref().map(Setting::ascii).transpose()?;
            Ok(Some(AwsCredential { key_id: id.ascii()?, secret_key: secret.line()?, token }))
        }
        (Some(id), None, _) => Err(incomplete(&id, secret_name)),
        (None, Some(secret), _) => Err(incomplete(&secret, id_name)),
        (None, None, _) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::cloud::Variables;

    #[test]
    fn sends_a_checksum_to_amazon() {
        for (name, value, expected) in [
            ("AWS_REGION", "eu-central-1", Some("sha256")),
            ("AWS_REGION", "cn-north-1", Some("sha256")),
            ("AWS_ENDPOINT_URL", "https://bucket.vpce-1.s3.us-east-1.vpce.amazonaws.com", Some("sha256")),
            ("AWS_ENDPOINT_URL", "https://ceph-1.us-east-1.elb.amazonaws.com", None),
            ("AWS_ENDPOINT_URL", "https://s3.example.com", None),
            ("AWS_CHECKSUM_ALGORITHM", "crc64nvme", Some("crc64nvme")),
        ] {
            let checksum = Variables::from_iter([(name.into(), value.into())]).scope(|| {
                let (options, paths) = (Options::from_env("AWS_").unwrap(), Default::default());
                let mut settings = Settings { options, profiles: None, profile: None, paths: &paths };
                settings.complete("bucket").unwrap();
                settings.options.get(Key::Checksum).map(|checksum| checksum.text.clone())
            });

            assert_eq!(checksum.as_deref(), expected, "{name}={value}");
        }
    }
}
