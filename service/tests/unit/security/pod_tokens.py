"""Makes tokens of ServiceAccounts as the API server does, and the public keys that it publishes for them."""

from __future__ import annotations

import time
from typing import Any

import jwt
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from jwt.algorithms import ECAlgorithm, RSAAlgorithm

ISSUER = "https://kubernetes.default.svc.cluster.local"
FIRST = rsa.generate_private_key(65537, 2048)
SECOND = ec.generate_private_key(ec.SECP256R1())
FIRST_PUBLIC = {"kid": "1", "alg": "RS256", "use": "sig", **RSAAlgorithm.to_jwk(FIRST.public_key(), as_dict=True)}
SECOND_PUBLIC = {"kid": "2", "alg": "ES256", "use": "sig", **ECAlgorithm.to_jwk(SECOND.public_key(), as_dict=True)}


def token(key: Any = FIRST, kid: str = "1", algorithm: str = "RS256", **claims: object) -> str:
    """That of a pod with the ServiceAccount web in the namespace shop, valid for an hour."""
    said = {
        "iss": ISSUER,
        "aud": ["kvorum"],
        "exp": int(time.time()) + 3600,
        "sub": "system:serviceaccount:shop:web",
        "kubernetes.io": {"namespace": "shop"},
    }
    signer = jwt.PyJWK(jwt.get_algorithm_by_name(algorithm).to_jwk(key, as_dict=True), algorithm)
    return jwt.encode({**said, **claims}, signer, algorithm, {"kid": kid})
