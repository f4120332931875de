//! Names the functions at the addresses of this process.
//!
//! An upgrade replaces the files of the program and of its libraries while the process runs. So no file is opened
//! by its name: the program is read through `/proc/self/exe`, and a library's names are taken from memory.
#![expect(
    unsafe_code,
    reason = "the dynamic loader and the allocator have no safe interface"
)]

use std::ffi::CStr;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::{mem, ptr};

use addr2line::{Loader, demangle_auto};

const PROGRAM: &str = "/proc/self/exe";
/// The offset of the entry point's address in the header of a 64-bit ELF file.
const ENTRY_OFFSET: u64 = 24;

/// The function names of the running program, which take memory in proportion to its debug information.
pub(super) struct Symbols {
    /// The program's debug information, and the offset at which the system has loaded the program.
    program: Option<(Loader, usize)>,
    /// The address at which the program begins, if the dynamic loader knows it.
    program_start: Option<usize>,
}

/// An address in a loaded file, as the dynamic loader knows it.
struct Loaded {
    start: usize,
    /// The name of the exported function that contains the address, or else the file's name in brackets.
    name: String,
}

impl Symbols {
    pub(super) fn of_this_process() -> Self {
        // SAFETY: The call only reads the values that the kernel has passed to the process.
        let entry = unsafe { libc::getauxval(libc::AT_ENTRY) } as usize;
        let program = || {
            let mut in_file = [0; 8];
            File::open(PROGRAM)
                .ok()?
                .read_exact_at(&mut in_file, ENTRY_OFFSET)
                .ok()?;
            let distance = entry.checked_sub(u64::from_ne_bytes(in_file) as usize)?;
            Some((Loader::new(PROGRAM).ok()?, distance))
        };
        Self {
            program: program(),
            program_start: loaded_at(entry).map(|file| file.start),
        }
    }

    /// Returns the functions at a return address, from the innermost inlined function to the function that contains
    /// them all.
    pub(super) fn functions_at(&self, address: usize) -> Vec<String> {
        // The call itself lies before the address to which it returns.
        let address = address.saturating_sub(1);
        let names = match loaded_at(address) {
            Some(library) if Some(library.start) != self.program_start => Some(vec![library.name]),
            None if self.program_start.is_some() => None,
            _ => self.in_program(address),
        };
        names.unwrap_or_else(|| vec!["[unnamed]".to_owned()])
    }

    fn in_program(&self, address: usize) -> Option<Vec<String>> {
        let (loader, distance) = self.program.as_ref()?;
        let (address, mut names) = (address.checked_sub(*distance)? as u64, Vec::new());
        if let Ok(mut frames) = loader.find_frames(address) {
            while let Ok(Some(frame)) = frames.next() {
                names.extend(
                    frame
                        .function
                        .and_then(|name| Some(name.demangle().ok()?.into_owned())),
                );
            }
        }
        // Line tables have only the last part of a name, whereas the symbol has the whole path.
        if let Some(symbol) = loader.find_symbol(address) {
            names.pop();
            names.push(demangle_auto(symbol.into(), None).into_owned());
        }
        Some(names).filter(|names| !names.is_empty())
    }
}

fn loaded_at(address: usize) -> Option<Loaded> {
    // SAFETY: Zeros are a valid `Dl_info`. The call does not read the memory at the address, and the texts that it
    // names are null or live as long as their library, which this process never unloads.
    unsafe {
        let mut info: libc::Dl_info = mem::zeroed();
        if libc::dladdr(ptr::without_provenance(address), &raw mut info) == 0 {
            return None;
        }
        let text = |text: *const libc::c_char| {
            (!text.is_null()).then(|| CStr::from_ptr(text).to_string_lossy())
        };
        let file = || Some(format!("[{}]", text(info.dli_fname)?.rsplit('/').next()?));
        Some(Loaded {
            start: info.dli_fbase.addr(),
            name: text(info.dli_sname).map(Into::into).or_else(file)?,
        })
    }
}

/// Returns the memory of dropped [`Symbols`] to the system. glibc would otherwise keep it in the thread's arena.
pub(super) fn return_free_memory() {
    #[cfg(target_env = "gnu")]
    // SAFETY: The call takes the allocator's own locks, and touches only free memory.
    unsafe {
        libc::malloc_trim(0);
    }
}
