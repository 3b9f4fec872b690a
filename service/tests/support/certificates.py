"""Certificates for tests: a CA, files for nodes, and what clients need to trust them."""

from __future__ import annotations

import ssl
from typing import TYPE_CHECKING, Any

import trustme

if TYPE_CHECKING:
    from pathlib import Path


class Authority:
    """A CA and the folder where it writes."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.ca = trustme.CA()
        self.file = folder / "ca.crt"
        folder.mkdir(exist_ok=True)
        self.ca.cert_pem.write_to_path(str(self.file))

    def issue(self, *names: str, name: str = "tls", **more: Any) -> tuple[Path, Path]:
        """Write a certificate for these names, and its key, over former ones of the same file name."""
        made = self.ca.issue_cert(*names, **more)
        certificate, key = self.folder / f"{name}.crt", self.folder / f"{name}.key"
        for path, parts in ((key, [made.private_key_pem]), (certificate, made.cert_chain_pems)):
            written = path.with_suffix(".new")
            written.write_bytes(b"".join(part.bytes() for part in parts))
            written.replace(path)
        return certificate, key

    def settings(self, *names: str, **more: object) -> str:
        """The [tls] section of nodes with a certificate for these names."""
        certificate, key = self.issue(*names)
        further = "".join(f"{key} = {str(value).lower()}\n" for key, value in more.items())
        return f'[tls]\ncert_file = "{certificate}"\nkey_file = "{key}"\nca_file = "{self.file}"\n{further}'

    def trusted(self, shown: tuple[Path, Path] | None = None) -> ssl.SSLContext:
        """What a client needs, which may show a certificate."""
        context = ssl.create_default_context(cafile=self.file)
        if shown is not None:
            context.load_cert_chain(*shown)
        return context
