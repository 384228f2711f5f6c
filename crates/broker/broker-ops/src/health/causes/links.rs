//! The broken links that the controller has marked.

use semel_metadata::probes::Serving;

use super::Diagnosis;
use crate::health::kind;

impl Diagnosis<'_> {
    pub(super) fn links(&mut self) {
        let image = &self.facts.image;
        for (peer, fault) in image.link_faults() {
            let Some(node) = Serving::all(image).find(|one| one.peer == peer) else { continue };
            let (kind, consequence) = match (fault.is_isolated, node.kind) {
                (true, None) => {
                    (kind::NODE_ISOLATED, "it leads and is in sync only where no other replica can be")
                }
                (true, Some(_)) => (kind::NODE_ISOLATED, "other coordinators have its shards"),
                (false, _) => {
                    (kind::LINK_BROKEN, "neither can be spared, so requests that need this link fail")
                }
            };
            self.add(kind, node.subject(), format!("{}; {consequence}", fault.reason), None);
        }
    }
}
