//! Installs prebuilt programs into `target/tools/packages/NAME/bin`, without root. A place that a user names
//! is only read.

mod conda;
mod debian;

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Context, Result, bail, ensure};

use crate::step;

/// The file that marks an installation as complete, and says what it is.
const RECEIPT: &str = "receipt";

/// A server or a tool.
#[derive(Debug)]
pub(crate) struct Package {
    /// Names its folder and its variable: `etcd-3.5` has `LEASEHOLD_ETCD_3_5`.
    pub(crate) name: &'static str,
    source: Source,
    /// The files that the package must have, with the main program first.
    files: Words,
    path_first: bool,
    version_flag: &'static str,
}

type Words = &'static [&'static str];

#[derive(Debug)]
enum Source {
    Conda(Words),
    Debian { release: Option<&'static str>, packages: Words, folder: &'static str },
}

/// The result of looking for a package.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The package's main program.
    Ready(PathBuf),
    /// Why it cannot be had on this machine, and the remedy.
    Missing(String),
}

impl Package {
    pub(crate) const fn conda(name: &'static str, specs: Words, files: Words) -> Self {
        Self { name, source: Source::Conda(specs), files, path_first: false, version_flag: step::VERSION }
    }

    /// `folder` is where the packages have the files. Without a `release`, it is the system's own.
    pub(crate) const fn debian(
        name: &'static str,
        release: Option<&'static str>,
        packages: Words,
        folder: &'static str,
        files: Words,
    ) -> Self {
        Self {
            name,
            source: Source::Debian { release, packages, folder },
            files,
            path_first: false,
            version_flag: step::VERSION,
        }
    }

    /// Accepts any version of the program on `PATH`, which saves the download.
    pub(crate) const fn path_first(self) -> Self {
        Self { path_first: true, ..self }
    }

    /// The flag with which its main program only prints its version.
    pub(crate) const fn version_flag(self, version_flag: &'static str) -> Self {
        Self { version_flag, ..self }
    }

    /// The package's main program, if nothing has to be installed.
    ///
    /// # Errors
    /// As [`Self::named`].
    pub(crate) fn find(&self) -> Result<Option<PathBuf>> {
        let on_path = || (self.path_first && self.runs(self.files[0])).then(|| self.files[0].into());
        let installed = || self.main_in(&tools().canonicalize().ok()?.join("packages").join(self.name));
        Ok(self.named()?.or_else(on_path).or_else(installed))
    }

    /// Finds it, or installs it.
    ///
    /// # Errors
    /// As [`Self::named`].
    pub(crate) fn ready(&self) -> Result<Outcome> {
        if let Some(program) = self.find()? {
            return Ok(Outcome::Ready(program));
        }
        let missing = |error| {
            let (name, variable, files) = (self.name, self.variable(), self.files.join(", "));
            Outcome::Missing(format!(
                "cannot install {name}: {error:#}. Set {variable} to a folder with {files}"
            ))
        };
        Ok(self.install().map_or_else(missing, Outcome::Ready))
    }

    /// Like [`Self::ready`], but fails if it cannot be installed.
    pub(crate) fn require(&self) -> Result<PathBuf> {
        match self.ready()? {
            Outcome::Ready(program) => Ok(program),
            Outcome::Missing(why) => bail!(why),
        }
    }

    pub(crate) fn variable(&self) -> String {
        match self.name {
            "redis-8" => "LEASEHOLD_REDIS_8_2".to_owned(),
            name => format!("LEASEHOLD_{}", name.to_uppercase().replace(['-', '.'], "_")),
        }
    }

    /// The main program of the user's own installation, if the variable names that program or its folder.
    ///
    /// # Errors
    /// When the variable names anything else.
    pub(crate) fn named(&self) -> Result<Option<PathBuf>> {
        let variable = self.variable();
        let Some(place) = env::var_os(&variable).filter(|value| !value.is_empty()).map(PathBuf::from) else {
            return Ok(None);
        };
        let named = format!("{variable} names {}", place.display());
        let is_alone = self.files.len() == 1;
        if is_alone && (place.is_absolute() || place.components().count() == 1) && self.runs(&place) {
            return Ok(Some(place));
        }
        ensure!(place.is_absolute(), "{named}; give an absolute path, since tests run in other folders");
        self.verify(&place).map(Some).with_context(|| format!("{named}; correct it, or unset it"))
    }

    fn verify(&self, folder: &Path) -> Result<PathBuf> {
        for file in self.files {
            ensure!(folder.join(file).is_file(), "there is no {file}");
        }
        let main = folder.join(self.files[0]);
        let is_jar = main.extension().is_some_and(|end| end == "jar");
        ensure!(is_jar || self.runs(&main), "{} does not run on this system", self.files[0]);
        Ok(main)
    }

    fn runs(&self, program: impl AsRef<OsStr>) -> bool {
        step::answers_to(program, self.version_flag)
    }

    /// conda writes the prefix into the programs, so a checkout that has moved needs them anew.
    fn receipt(&self, prefix: &Path) -> String {
        format!("{:?} in {}\n", self.source, prefix.display())
    }

    /// The main program of a complete and current installation.
    fn main_in(&self, prefix: &Path) -> Option<PathBuf> {
        let is_current =
            fs::read_to_string(prefix.join(RECEIPT)).is_ok_and(|found| found == self.receipt(prefix));
        Some(prefix.join("bin").join(self.files[0])).filter(|main| is_current && main.is_file())
    }

    fn install(&self) -> Result<PathBuf> {
        let tools = tools();
        fs::create_dir_all(tools.join("packages"))
            .with_context(|| format!("cannot make {}", tools.display()))?;
        let tools = tools.canonicalize()?;
        // Two tasks may run at once.
        let lock = fs::File::create(tools.join("lock"))?;
        lock.lock()?;
        let prefix = tools.join("packages").join(self.name);
        if let Some(main) = self.main_in(&prefix) {
            return Ok(main);
        }
        clear(&prefix)?;
        let installed = match self.source {
            Source::Conda(specs) => conda::install(specs, &prefix, &tools.join("conda")),
            Source::Debian { release, packages, folder } => {
                debian::install(release, packages, folder, &prefix, &tools.join("apt"))
            }
        };
        if let Err(error) = installed.and_then(|()| self.verify(&prefix.join("bin"))) {
            // The tests must not find half of an installation.
            clear(&prefix)?;
            return Err(error);
        }
        fs::write(prefix.join(RECEIPT), self.receipt(&prefix))?;
        Ok(prefix.join("bin").join(self.files[0]))
    }
}

fn tools() -> PathBuf {
    crate::target().join("tools")
}

/// Removes an outdated or unfinished installation, unless the user relies on it.
fn clear(prefix: &Path) -> Result<()> {
    if fs::symlink_metadata(prefix).is_err() {
        return Ok(());
    }
    for (variable, value) in env::vars_os() {
        let is_named = variable.as_encoded_bytes().starts_with(b"LEASEHOLD_")
            && fs::canonicalize(value).is_ok_and(|named| named.starts_with(prefix));
        ensure!(!is_named, "{} is outdated, but {} names it", prefix.display(), variable.display());
    }
    fs::remove_dir_all(prefix).with_context(|| format!("cannot remove {}", prefix.display()))
}
