"""What an installation with TLS and users is given."""
import tempfile

from .tools import run

USER, PASSWORD = "billing", "pencil"
SETTINGS = ("--set=tls.secretName=certificate", "--set=users.secretName=users", "--set=nodes.generateSecret=true")


def server_name(found):
    return f"semel.{found.namespace}.svc"


def make(found):
    """Both Secrets, with an authority that is thrown away."""
    new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc"]
    names = f"DNS:{server_name(found)},DNS:semel-registry.{found.namespace}.svc"
    with tempfile.TemporaryDirectory() as folder:
        run(*new, "-subj", "/CN=authority", "-keyout", "ca.key", "-out", "ca.crt", cwd=folder)
        run(*new, "-subj", "/CN=semel", "-keyout", "tls.key", "-out", "tls.crt", "-CA", "ca.crt", "-CAkey", "ca.key",
            "-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName={names}", cwd=folder)
        files = [f"--from-file={folder}/{name}" for name in ("tls.crt", "tls.key", "ca.crt")]
        found.kubectl("create", "secret", "generic", "certificate", *files)
    found.kubectl("create", "secret", "generic", "users", f"--from-literal={USER}={PASSWORD}")
