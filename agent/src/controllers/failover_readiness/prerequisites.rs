//! Finds the files, programs and kernel modules that this director lacks and would need as the holder. All functions
//! block.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use lvsmesh_core::doctor::modules::Presence;
use lvsmesh_core::model::{By, Discovery, Document, HeaderValue, PoolSource, TlsFiles, WebhookUrl};
use lvsmesh_kernel::modules;

use crate::config::Config;
use crate::external_clients::secret_files::Secrets;
use crate::health::AllowedPrograms;

/// Maximum number of missing files reported. More would hide the other warnings.
const MAX_MISSING_FILES: usize = 8;

/// Returns one message for each missing health check program, discovery file, secret file or certificate.
pub(super) fn missing_files(config: &Config, document: &Document) -> Vec<String> {
    let allowed = AllowedPrograms::with_scripts(config);
    let checks =
        || document.pools.iter().flat_map(|pool| &pool.checks).filter(|it| it.by != By::Agent);
    let programs: BTreeSet<&str> = checks().filter_map(|check| check.command.as_deref()).collect();
    let sources = discovery_sources(document).filter_map(|source| {
        if let Discovery::File(file) = source { Some(file.path.as_str()) } else { None }
    });
    let files: BTreeSet<&str> = sources.collect();
    let secrets = Secrets::below(&config.secrets);

    let programs = programs.into_iter().filter_map(|name| allowed.startup_error(name));
    let files = files
        .into_iter()
        .filter(|file| !Path::new(file).exists())
        .map(|file| format!("{file} does not exist"));
    let secrets = secret_files(document)
        .into_iter()
        .filter_map(|file| secrets.read_all(file).err().map(String::from));
    programs.chain(files).chain(secrets).take(MAX_MISSING_FILES).collect()
}

/// Returns why `notify.command` could not be started, or `None` if it can.
pub(super) fn notify_command_error(config: &Config) -> Option<String> {
    let program = config.notify.first()?;
    match std::fs::metadata(program) {
        Ok(file) => (file.mode() & 0o111 == 0)
            .then(|| format!("notify.command: {program} is not executable")),
        Err(error) => Some(format!("notify.command: {program}: {error}")),
    }
}

/// Returns the kernel modules in `needed` that cannot be loaded.
pub(super) fn missing_modules(needed: BTreeSet<String>) -> Vec<String> {
    let presences = modules::presence(needed).into_iter();
    presences.filter(|(_, presence)| *presence == Presence::Missing).map(|(name, _)| name).collect()
}

fn discovery_sources(document: &Document) -> impl Iterator<Item = &Discovery> {
    document.pools.iter().filter_map(|pool| match &pool.source {
        PoolSource::Discovery(source) => Some(source),
        PoolSource::Listed(_) => None,
    })
}

fn secret_files<'a>(document: &'a Document) -> BTreeSet<&'a str> {
    let mut files = BTreeSet::new();
    let mut add = |credential: Option<&'a str>, tls: Option<&'a TlsFiles>| {
        files.extend(credential);
        files.extend(tls.into_iter().flat_map(TlsFiles::files).map(|(_, file)| file));
    };
    let fleet = &document.fleet;
    discovery_sources(document).for_each(|source| add(source.credential_file(), source.tls()));
    fleet.publish.iter().for_each(|it| add(it.registry.credential_file(), it.registry.tls()));
    fleet.notifications.mail.iter().for_each(|mail| add(mail.password_file.as_deref(), None));
    for hook in &fleet.notifications.webhooks {
        add(hook.token_file.as_deref(), Some(&hook.tls));
        if let WebhookUrl::File(file) = &hook.url {
            add(Some(file), None);
        }
    }
    let checks =
        document.pools.iter().flat_map(|pool| &pool.checks).filter(|it| it.by != By::Agent);
    for header in checks.flat_map(|check| &check.page).flat_map(|page| &page.headers) {
        if let HeaderValue::File(file) = &header.value {
            add(Some(file), None);
        }
    }
    files
}
