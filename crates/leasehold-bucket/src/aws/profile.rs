//! Reads a profile of `~/.aws/config` and `~/.aws/credentials`.

use leasehold_core::{
    StoreErrorKind,
    driver::address::{read_file, refuse, variable},
};
use std::{collections::BTreeMap, env, path::PathBuf};

/// The settings of one section. A setting that is indented below another has both names: `s3.endpoint_url`.
type Section = BTreeMap<String, String>;

/// The merged settings of one profile from both files.
#[derive(Default)]
pub(super) struct Profile {
    pub(super) name: String,
    /// Whether the profile was chosen explicitly, by the store's address or an environment variable.
    pub(super) is_named: bool,
    settings: Section,
}

impl Profile {
    /// Reads the profile called `name`.
    ///
    /// If `name` is `None`, it is taken from `AWS_PROFILE`, then from `AWS_DEFAULT_PROFILE`, and is otherwise
    /// `default`. A missing profile is an error, unless it is `default`.
    pub(super) fn select(name: Option<String>) -> Result<Self, StoreErrorKind> {
        let name = name.or_else(|| variable("AWS_PROFILE")).or_else(|| variable("AWS_DEFAULT_PROFILE"));
        let is_named = name.is_some();
        let name = name.unwrap_or_else(|| "default".into());

        let config = read_aws_file("AWS_CONFIG_FILE", "config")?;
        let credentials = read_aws_file("AWS_SHARED_CREDENTIALS_FILE", "credentials")?;
        let sections = [
            if name == "default" { parse_section(&config, "default") } else { None },
            parse_section(&config, &format!("profile {name}")),
            parse_section(&credentials, &name),
        ];
        if name != "default" && sections.iter().all(Option::is_none) {
            return refuse(format!(
                "the AWS profile {name:?} (of profile= or AWS_PROFILE) is not defined in ~/.aws/config or \
                 ~/.aws/credentials, or in the files of AWS_CONFIG_FILE and AWS_SHARED_CREDENTIALS_FILE"
            ));
        }

        // Later sections override earlier ones, so the credentials file takes precedence.
        let mut settings: Section = sections.into_iter().flatten().flatten().collect();
        // A profile can refer to a `services` section, whose endpoint for S3 overrides the general one.
        if let Some(services) = settings.get("services") {
            let Some(mut section) = parse_section(&config, &format!("services {services}")) else {
                return refuse(format!(
                    "the services {services:?} of the AWS profile {name:?} are not defined"
                ));
            };
            if let Some(url) = section.remove("s3.endpoint_url") {
                settings.insert("endpoint_url".into(), url);
            }
        }
        Ok(Self { name, is_named, settings })
    }

    /// Returns a setting, or `None` if it is missing or empty. Surrounding quotes are removed, except from
    /// `credential_process`.
    pub(super) fn get(&self, name: &str) -> Option<String> {
        let value = self.settings.get(name)?;
        // Quotes are significant in a command.
        let value = if name == "credential_process" { value } else { value.trim_matches(['"', '\'']) };
        if value.is_empty() { None } else { Some(value.to_owned()) }
    }
}

/// Reads the file at the path in `env_var`, or `~/.aws/{default_name}` if that variable is unset. Returns an
/// empty string if the file does not exist.
fn read_aws_file(env_var: &str, default_name: &str) -> Result<String, StoreErrorKind> {
    let path = variable(env_var).unwrap_or_else(|| format!("~/.aws/{default_name}"));
    let path = match path.strip_prefix("~/") {
        Some(rest) => env::home_dir().map(|home| home.join(rest)),
        None => Some(PathBuf::from(path)),
    };
    let Some(path) = path.filter(|path| path.exists()) else { return Ok(String::new()) };
    read_file(&path)
        .or_else(|problem| refuse(format!("{} {problem}; name another file in {env_var}", path.display())))
}

/// Removes a comment at the end of a line. `#` and `;` begin one only after a space or a tab.
fn strip_trailing_comment(mut line: &str) -> &str {
    for marker in [" #", " ;", "\t#", "\t;"] {
        if let Some((content, _)) = line.split_once(marker) {
            line = content;
        }
    }
    line
}

/// Parses the INI section with this heading. Returns `None` if there is none.
fn parse_section(text: &str, heading: &str) -> Option<Section> {
    let mut section = None::<Section>;
    let mut is_inside = false;
    // The last setting without a value, and its indentation. Lines that are indented further belong to it.
    let mut parent = None::<(String, usize)>;
    for line in text.split(['\r', '\n']) {
        let indentation = line.len() - line.trim_start().len();
        let line = strip_trailing_comment(line).trim();

        if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_inside = name.replace(['"', '\''], "").split_whitespace().eq(heading.split_whitespace());
            parent = None;
            if is_inside {
                // A section exists even if it has no settings.
                section.get_or_insert_default();
            }
        } else if is_inside
            && !line.starts_with(['#', ';'])
            && let Some((name, value)) = line.split_once(['=', ':'])
        {
            let mut name = name.trim().to_ascii_lowercase();
            match &parent {
                Some((outer, outer_indentation)) if indentation > *outer_indentation => {
                    name = format!("{outer}.{name}");
                }
                _ if value.is_empty() => parent = Some((name.clone(), indentation)),
                _ => parent = None,
            }
            section.get_or_insert_default().insert(name, value.trim().to_owned());
        }
    }
    section
}
