"""The packaged Helm chart."""
import shutil
from pathlib import Path

from .tools import ROOT, VERSION, run


def build(output: Path, version: str = VERSION) -> Path:
    helm = ROOT / ".tools/bin/helm"
    if not helm.exists() and not shutil.which("helm"):
        run(ROOT / "scripts/tools", "helm")
    versions = f"--version={version}", f"--app-version={version}"
    run(helm if helm.exists() else "helm", "package", ROOT / "helm/semel", *versions, f"--destination={output}")
    return output / f"semel-{version}.tgz"
