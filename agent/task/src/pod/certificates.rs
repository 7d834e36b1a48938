//! Selects the CA certificates of the machine that the entrypoint adds to a container.

use std::sync::LazyLock;

use tenon_entrypoint::Certificates;
use tenon_webclient::MachineCertificates;

use super::SPEC_DIR;

/// Returns the certificates for a container, or `None` if the machine has no private CAs.
pub(super) fn for_container() -> Option<Certificates> {
    static CERTIFICATES: LazyLock<Option<Certificates>> = LazyLock::new(|| {
        let machine = MachineCertificates::current();
        let added = machine.private_authorities();
        (!added.is_empty()).then(|| Certificates {
            added,
            fallback: machine.system_pem(),
            directory: SPEC_DIR.to_owned(),
            may_change_image: false,
        })
    });
    CERTIFICATES.clone()
}
