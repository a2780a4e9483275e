//! What stands behind the `?` of an address.

use super::{
    Login, Secret, Tls, check_literal, checked_timeout, decode, duration, is_word, refuse, variable,
    warn_once,
};
use crate::StoreErrorKind;
use std::{collections::BTreeMap, fmt, time::Duration};

/// With an `@` in it, what stands behind the `?` is the rest of a password, and is not quoted.
const SPLIT_PASSWORD: &str = "in a password, write ? as %3F and & as %26";

/// The parameters of an address, `NAME=VALUE&…`. A store takes those that it knows, and then calls [`finish`](Self::finish).
pub struct Parameters {
    store: &'static str,
    given: BTreeMap<String, String>,
    /// The names of all that the store asked for.
    known: Vec<String>,
    /// Names that may be the rest of a password with an `&` or `?` in it.
    hidden: Vec<String>,
    /// What the user has called a parameter, if not by its name.
    origins: BTreeMap<String, String>,
    /// The names of those that come from variables.
    inherited: Vec<String>,
}

impl Parameters {
    /// Reads the part of an address behind the `?`. `store` is the subject of errors, such as `an etcd store`.
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] for a parameter that is given twice: nobody knows which one was meant.
    pub fn read(store: &'static str, query: &str) -> Result<Self, StoreErrorKind> {
        let (mut given, mut hidden) = (BTreeMap::new(), Vec::new());
        let mut may_be_secret = query.contains('@');
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            if name.contains('@') {
                return refuse(SPLIT_PASSWORD);
            }
            if name == "prefix" {
                check_literal(name, value)?;
            }
            let is_hidden = may_be_secret || !is_word(name);
            if given.insert(name.to_owned(), decode(value)?).is_some() {
                let name = if is_hidden { "…" } else { name };
                return refuse(format!("the address has the parameter {name:?} twice"));
            }
            hidden.extend(is_hidden.then(|| name.to_owned()));
            may_be_secret |= name.ends_with("password") || name == "token";
        }
        Ok(Self { store, given, known: Vec::new(), hidden, origins: BTreeMap::new(), inherited: Vec::new() })
    }

    /// Accepts `other` as another name of the parameter `name`.
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] if both are given.
    pub fn alias(&mut self, other: &str, name: &str) -> Result<(), StoreErrorKind> {
        let Some(value) = self.given.remove(other) else { return Ok(()) };
        if self.given.insert(name.to_owned(), value).is_some() {
            return refuse(format!("{other} is another name of {}: remove one", self.origin(name)));
        }
        self.origins.insert(name.to_owned(), other.to_owned());
        Ok(())
    }

    /// Takes a parameter that the address lacks from a [variable] of the store's own client.
    pub fn or_variable(&mut self, name: &str, from: &str) {
        if let Some(value) = variable(from).filter(|_| !self.has(name)) {
            self.given.insert(name.to_owned(), value);
            self.origins.insert(name.to_owned(), from.to_owned());
            self.inherited.push(name.to_owned());
        }
    }

    /// Accepts and drops parameters of other clients, whose names are separated by blanks. None of them may change the server, or
    /// the security of the connection.
    pub fn ignore(&mut self, names: &str) {
        self.given.retain(|given, _| !names.split_whitespace().any(|name| name == given));
    }

    /// Whether a parameter is there to be taken.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        self.given.contains_key(name)
    }

    fn origin<'a>(&'a self, name: &'a str) -> &'a str {
        self.origins.get(name).map_or(name, String::as_str)
    }

    /// A yes or no, as any client spells it.
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] if the value is neither.
    pub fn flag(&mut self, name: &str) -> Result<Option<bool>, StoreErrorKind> {
        match self.take(name).map(|value| value.to_ascii_lowercase()).as_deref() {
            None => Ok(None),
            Some("true" | "t" | "yes" | "on" | "1") => Ok(Some(true)),
            Some("false" | "f" | "no" | "off" | "0") => Ok(Some(false)),
            Some(_) => refuse(format!("{} must be true or false", self.origin(name))),
        }
    }

    /// The value of a parameter, percent-decoded.
    pub fn take(&mut self, name: &str) -> Option<String> {
        self.known.push(name.to_owned());
        self.given.remove(name)
    }

    /// Takes all parameters of the form `name[KEY]` whose key has only letters, digits, `_` and dots.
    #[doc(hidden)]
    pub fn take_map(&mut self, name: &str) -> BTreeMap<String, String> {
        let key_of = |given: &str| {
            let given = decode(given).ok()?;
            let key = given.strip_prefix(name)?.strip_prefix('[')?.strip_suffix(']')?;
            let is_plain = key.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.'));
            (is_plain && !key.is_empty()).then(|| key.to_owned())
        };
        let mut map = BTreeMap::new();
        self.given.retain(|given, value| {
            let Some(key) = key_of(given) else { return true };
            map.insert(key, value.clone());
            false
        });
        map
    }

    /// A [duration](duration()).
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] if the value is none.
    pub fn duration(&mut self, name: &str) -> Result<Option<Duration>, StoreErrorKind> {
        let Some(text) = self.take(name) else { return Ok(None) };
        // Other clients have this one too, in seconds.
        let seconds = text.parse().ok().filter(|_| name == "timeout");
        let seconds = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        seconds.map_or_else(|| duration(name, &text), Ok).map(Some)
    }

    /// A [time to connect or to wait for an answer](checked_timeout).
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] if the value is no duration, or out of range.
    pub fn timeout(&mut self, name: &str, default: Duration) -> Result<Duration, StoreErrorKind> {
        self.duration(name)?.map_or(Ok(default), |value| checked_timeout(name, value))
    }

    /// A secret that an environment variable or a file holds: `NAME_env` or `NAME_file` says which one.
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] if that cannot be read, or both are given.
    pub fn secret(&mut self, name: &str) -> Result<Option<Secret>, StoreErrorKind> {
        let [env, file] = ["env", "file"].map(|place| format!("{name}_{place}"));
        match (self.take(&env), self.take(&file)) {
            (None, None) => Ok(None),
            (Some(variable), None) => Secret::in_variable(&env, &variable).map(Some),
            (None, Some(path)) => Secret::in_file(&file, &path).map(Some),
            (Some(_), Some(_)) => refuse(format!("{env} and {file} set the same secret: remove one")),
        }
    }

    /// The user and the password: `USER:PASSWORD`, which stands before the `@` of an address, but for a password that
    /// `password_env` or `password_file` names.
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] as for any [secret](Self::secret).
    pub fn login(&mut self, text: &str) -> Result<Login, StoreErrorKind> {
        // It would be taken for a user, and the password would be sent without the encryption that was asked for.
        if text.to_ascii_lowercase().starts_with("https://") {
            return refuse(
                "the user and the password must stand before https://; or leave it out, and use the store's scheme for TLS",
            );
        }
        let (user, password) = text.split_once(':').unwrap_or((text, ""));
        let user = Some(decode(user)?).filter(|user| !user.is_empty());
        let password = Some(decode(password)?).filter(|password| !password.is_empty()).map(Secret::new);
        Ok(Login { user, password: self.secret("password")?.or(password) })
    }

    /// Refuses `ca` beside `setting`, which turns the check of the server's certificate off. Call it before [`tls`](Self::tls). An
    /// authority from a variable gets only a warning, because the variable may be meant for other programs.
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] if the address names an authority.
    #[doc(hidden)]
    pub fn refuse_unused_ca(&self, setting: &str) -> Result<(), StoreErrorKind> {
        if !self.has("ca") {
            return Ok(());
        }
        let (ca, setting) = (self.origin("ca"), self.origin(setting));
        let problem = format!(
            "{setting} turns off the check of the server's certificate, so {ca} has no effect: remove one"
        );
        if !self.inherited.iter().any(|name| name == "ca") {
            return refuse(problem);
        }
        warn_once(&problem);
        Ok(())
    }

    /// The files that `ca`, `cert` and `key` name. `None` without encryption, for which the address begins with `scheme`.
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] for [files that cannot be used](Tls::in_files), or without encryption for any.
    pub fn tls(&mut self, is_encrypted: bool, scheme: &str) -> Result<Option<Tls>, StoreErrorKind> {
        let files = ["ca", "cert", "key"].map(|name| (name, self.take(name)));
        let files = files.map(|(name, path)| (self.origin(name), path));
        if is_encrypted {
            return Tls::in_files(files).map(Some);
        }
        match files.iter().find(|(_, path)| path.is_some()) {
            Some((name, _)) => refuse(format!("{name} needs an encrypted connection: write {scheme}://")),
            None => Ok(None),
        }
    }

    /// Refuses what was not taken.
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] names one such parameter, and all that the store knows.
    pub fn finish(self) -> Result<(), StoreErrorKind> {
        if self.given.is_empty() {
            return Ok(());
        }
        let problem = match self.given.keys().find(|name| !self.hidden.contains(name)) {
            Some(name) => format!("no parameter {name:?}"),
            None => format!(
                "no such parameter, whose name is not shown because it may be part of a password ({SPLIT_PASSWORD})"
            ),
        };
        refuse(format!("{} has {problem}; its parameters are {}", self.store, self.known.join(", ")))
    }
}

/// Without the values, which may be secrets.
impl fmt::Debug for Parameters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.given.keys().filter(|name| !self.hidden.contains(name))).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As a store reads its address.
    fn read(query: &str) -> Result<(), StoreErrorKind> {
        let mut parameters = Parameters::read("a test", query)?;
        parameters.timeout("timeout", Duration::from_secs(1))?;
        parameters.login("u:canary")?.pair()?;
        parameters.tls(!query.contains("plain"), "tests")?;
        parameters.finish()
    }

    #[test]
    fn what_cannot_work_is_refused_with_the_reason_and_no_secret() {
        read("timeout=2s&password_env=PATH&&").unwrap();
        for (query, reason) in [
            ("timeout=1s&timeout=2s", "twice"),
            (
                "passwrod=canary",
                "no parameter \"passwrod\"; its parameters are timeout, password_env, password_file, ca, cert, key",
            ),
            ("canary@h", "as %3F"),
            ("can&a=ry@h", "as %3F"),
            ("timeout=soon", "not a duration"),
            ("timeout=2m", "out of range"),
            ("timeout=%ff", "UTF-8"),
            ("ca=/x&plain", "write tests://"),
            ("ca=/no/such/file", "cannot be read"),
            ("key=/dev/null", "nothing in PEM"),
            ("cert=Cargo.toml", "nothing in PEM"),
            ("password_env=NO_SUCH_VARIABLE_HERE", "this environment variable is not set"),
            ("password_file=/dev/null&password_env=PATH", "remove one"),
        ] {
            let problem = read(query).expect_err(query).to_string();
            assert!(problem.contains(reason), "{query}: {problem}");
            assert!(!problem.contains("canary"), "{query}: {problem}");
        }
    }

    #[test]
    fn a_certificate_needs_its_key_and_a_user_a_password() {
        let dir = tempfile::tempdir().unwrap();
        let pem = dir.path().join("pem");
        std::fs::write(&pem, "-----BEGIN CERTIFICATE-----").unwrap();
        let problem = read(&format!("cert={}", pem.display())).unwrap_err().to_string();
        assert!(problem.contains("cert and key must be given together"), "{problem}");
        let mut parameters = Parameters::read("a test", "").unwrap();
        for (text, is_refused) in [("", false), ("u:p", false), ("u", true), (":p", true), ("u:", true)] {
            assert_eq!(parameters.login(text).unwrap().pair().is_err(), is_refused, "{text}");
        }
    }
}
