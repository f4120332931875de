//! The key provider: a file or a program that has the region's keys, and wraps data keys with them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use cold::key::command::KeyCommand;
use cold::key::{DataKey, FileKeeper, KeyError, KeyKeeper, WrappedKey};

use crate::config::archive::ColdOptions;
use crate::config::error::EngineError;
use crate::storage::keys::core_dumps::{forbid_core_dumps, may_dump_children};
use crate::storage::keys::error::KeysError;

/// The timeout for one call of the provider's program.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A key provider.
#[derive(Clone, Debug)]
pub struct Provider {
    path: PathBuf,
    source: Source,
    former: Option<Box<Self>>,
}

#[derive(Clone, Debug)]
enum Source {
    File(FileKeeper),
    Command(KeyCommand),
}

impl Provider {
    /// Creates a provider from `file:PATH` or `command:PROGRAM`. A key file is read immediately.
    /// The process writes no core dump from then on ([`forbid_core_dumps`]).
    ///
    /// # Errors
    /// Returns `Provider`, `File` or `ProgramDumps`.
    pub fn new(text: &str) -> Result<Self, KeysError> {
        forbid_core_dumps();
        let parts = text.split_once(':').filter(|(_, path)| !path.is_empty());
        let (kind, path) = parts.ok_or(KeysError::Provider)?;
        let path = PathBuf::from(path);
        let source = match kind {
            "file" => Source::File(read(&path)?),
            "command" if may_dump_children() => return Err(KeysError::ProgramDumps),
            "command" => Source::Command(KeyCommand::new(path.clone(), TIMEOUT)),
            _ => return Err(KeysError::Provider),
        };
        Ok(Self {
            path,
            source,
            former: None,
        })
    }

    /// Lets this provider also unwrap keys that `former` wrapped, for a rotation from `former` to
    /// this provider.
    #[must_use]
    pub fn replacing(mut self, former: Self) -> Self {
        self.former = Some(Box::new(former));
        self
    }

    /// Returns whether the keys are in a file, which is cheap to use and may change at any time.
    pub(crate) const fn is_file(&self) -> bool {
        matches!(self.source, Source::File(_))
    }

    /// Refuses a key file that lies inside the folder `dir`.
    pub(crate) fn check_apart(&self, dir: &Path) -> Result<(), KeysError> {
        match (&self.source, self.path.canonicalize(), dir.canonicalize()) {
            (Source::File(_), Ok(file), Ok(dir)) if file.starts_with(&dir) => {
                Err(KeysError::FileInFolder(file))
            }
            _ => Ok(()),
        }
    }

    /// Reads the key file again, so that a running node sees rotations. If the file is unavailable
    /// or refused, the keys read earlier stay in use.
    fn refresh(&mut self) {
        if let Source::File(key_provider) = &mut self.source
            && self.path.is_file()
            && let Ok(newer) = FileKeeper::open(&self.path)
        {
            *key_provider = newer;
        }
    }

    /// Returns a new data key, in clear and wrapped.
    pub fn new_key(&mut self) -> Result<(DataKey, WrappedKey), KeysError> {
        self.refresh();
        let path = self.path.clone();
        match &mut self.source {
            Source::File(file) => file.generate().map_err(|why| KeysError::File(path, why)),
            Source::Command(program) => program
                .generate()
                .map_err(|why| KeysError::Command(path, why)),
        }
    }

    pub(crate) fn open_key(&mut self, wrapped: &WrappedKey) -> Result<DataKey, KeysError> {
        match self.former.as_mut().map(|former| former.open_key(wrapped)) {
            Some(opened) => opened.or_else(|error| self.open_own(wrapped).map_err(|_| error)),
            None => self.open_own(wrapped),
        }
    }

    fn open_own(&mut self, wrapped: &WrappedKey) -> Result<DataKey, KeysError> {
        self.refresh();
        let path = self.path.clone();
        match &mut self.source {
            Source::File(file) => file.open(wrapped).map_err(|why| match why {
                KeyError::Damaged => KeysError::WrongKey(path),
                why => KeysError::File(path, why),
            }),
            Source::Command(program) => program
                .open(wrapped)
                .map_err(|why| KeysError::Command(path, why)),
        }
    }
}

/// Reads the key file of the object store, if it has one.
pub fn read_cold_keys(options: &ColdOptions) -> Result<Option<FileKeeper>, EngineError> {
    let Some(path) = options.keys.clone() else {
        return Ok(None);
    };
    forbid_core_dumps();
    let key_provider =
        FileKeeper::open(&path).map_err(|source| EngineError::ColdKeys { path, source })?;
    Ok(Some(key_provider))
}

fn read(path: &Path) -> Result<FileKeeper, KeysError> {
    FileKeeper::open(path).map_err(|why| KeysError::File(path.to_owned(), why))
}

fn for_store(error: KeysError) -> KeyError {
    match error {
        KeysError::File(_, why) => why,
        KeysError::Command(_, why) => why.into(),
        _ => KeyError::Damaged,
    }
}

impl KeyKeeper for Provider {
    fn generate(&mut self) -> Result<(DataKey, WrappedKey), KeyError> {
        self.new_key().map_err(for_store)
    }

    fn open(&mut self, wrapped: &WrappedKey) -> Result<DataKey, KeyError> {
        self.open_key(wrapped).map_err(for_store)
    }

    fn is_service(&self) -> bool {
        !self.is_file() || self.former.as_ref().is_some_and(|it| it.is_service())
    }
}
