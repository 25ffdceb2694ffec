"""Certificates, created with openssl as docs/operate/security/certificates.md describes."""

import pathlib
import subprocess


def openssl(*arguments: str, data: bytes = b"") -> bytes:
    run = subprocess.run(["openssl", *arguments], input=data, capture_output=True, check=True)
    return run.stdout


class CertificateAuthority:
    """Issues certificates into a directory."""

    def __init__(self, directory: pathlib.Path) -> None:
        self.directory = directory
        self.certificate, self.key = directory / "ca.pem", directory / "ca.key"
        subject = ["-subj", "/CN=carillon-ca", "-days", "30"]
        key = ["-newkey", "ed25519", "-nodes", "-keyout", str(self.key)]
        usage = ["-addext", "keyUsage=critical,keyCertSign"]
        openssl("req", "-x509", *key, *subject, *usage, "-out", str(self.certificate))

    def issue(self, owner: str, *hosts: str) -> tuple[pathlib.Path, pathlib.Path]:
        """Issues a certificate for an owner's URI, and returns it with its key."""
        name = owner.rsplit("/", 2)[-2] + "-" + owner.rsplit("/", 1)[-1]
        key, request = self.directory / f"{name}.key", self.directory / f"{name}.csr"
        certificate, extensions = self.directory / f"{name}.pem", self.directory / f"{name}.ext"
        names = ",".join([f"URI:{owner}", *hosts])
        extensions.write_text(
            f"subjectAltName={names}\nextendedKeyUsage=serverAuth,clientAuth\n"
        )
        # All TLS libraries support this curve, unlike Ed25519.
        curve = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
        openssl("req", "-new", *curve, "-subj", f"/CN={name}", "-keyout", str(key),
                "-out", str(request))
        openssl("x509", "-req", "-in", str(request), "-CA", str(self.certificate), "-CAkey",
                str(self.key), "-days", "30", "-out", str(certificate), "-extfile",
                str(extensions))
        return certificate, key
