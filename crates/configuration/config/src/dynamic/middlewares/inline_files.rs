//! Options that name a file whose content can be inlined into the settings.

use super::{ClientTls, Middleware};
use crate::secret_resource_refs::{Account, FileOrContent, FilePath};
use crate::users_file::UsersFileFormat;

/// An option whose file can be inlined.
pub enum InlinableFile<'a> {
    /// The users in `file` can be added to `users`.
    Users {
        file: &'a mut FilePath,
        users: &'a mut Vec<Account>,
        format: UsersFileFormat,
    },
    Certificate(&'a mut FileOrContent),
    PrivateKey(&'a mut FileOrContent),
}

impl Middleware {
    /// Returns `true` if [`Self::visit_inlinable_files`] has anything to visit.
    pub fn has_inlinable_files(&self) -> bool {
        self.basic_auth.is_some() || self.digest_auth.is_some() || self.forward_auth.is_some()
    }

    /// Visits the options whose files can be inlined. Nodes of all versions expect the content in
    /// the settings.
    pub fn visit_inlinable_files(&mut self, visit: &mut dyn FnMut(InlinableFile<'_>)) {
        if let Some(auth) = &mut self.basic_auth {
            visit(InlinableFile::Users {
                file: &mut auth.users_file,
                users: &mut auth.users,
                format: UsersFileFormat::Htpasswd,
            });
        }
        if let Some(auth) = &mut self.digest_auth {
            visit(InlinableFile::Users {
                file: &mut auth.users_file,
                users: &mut auth.users,
                format: UsersFileFormat::Htdigest,
            });
        }
        if let Some(tls) = self.forward_auth.as_mut().and_then(|auth| auth.tls.as_mut()) {
            let ClientTls { ca, cert, key, .. } = tls;
            visit(InlinableFile::Certificate(ca));
            visit(InlinableFile::Certificate(cert));
            visit(InlinableFile::PrivateKey(key));
        }
    }
}
