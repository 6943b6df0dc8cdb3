"""Signs requests for the end-to-end tests with the package http-message-signatures.

It generates one key for each public-key algorithm, and prints their public keys as a line of JSON.
Then it reads one request per line of standard input, and prints that request's headers after signing.
"""

import json
import sys
import uuid
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any

from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from http_message_signatures import HTTPMessageSigner, HTTPSignatureKeyResolver, algorithms

ALGORITHMS = {
    "ed25519": algorithms.ED25519,
    "ecdsa-p256-sha256": algorithms.ECDSA_P256_SHA256,
    "rsa-pss-sha512": algorithms.RSA_PSS_SHA512,
    "hmac-sha256": algorithms.HMAC_SHA256,
}
PRIVATE_KEYS: dict[str, PrivateKeyTypes] = {
    "ed25519": ed25519.Ed25519PrivateKey.generate(),
    "ecdsa-p256-sha256": ec.generate_private_key(ec.SECP256R1()),
    "rsa-pss-sha512": rsa.generate_private_key(public_exponent=65537, key_size=2048),
}


class OneKey(HTTPSignatureKeyResolver):
    def __init__(self, key: PrivateKeyTypes | bytes) -> None:
        self.key = key

    def resolve_private_key(self, key_id: str) -> PrivateKeyTypes | bytes:
        return self.key


def sign(request: dict[str, Any]) -> Any:
    algorithm = request["algorithm"]
    key = PRIVATE_KEYS.get(algorithm) or request["secret"].encode()
    signer = HTTPMessageSigner(signature_algorithm=ALGORITHMS[algorithm], key_resolver=OneKey(key))
    message = SimpleNamespace(method=request["method"], url=request["url"], headers=request.get("headers", {}))
    options = {"covered_component_ids": request["covered"]} if "covered" in request else {}
    signer.sign(
        message,
        key_id=request["key_id"],
        created=datetime.now(UTC) - timedelta(seconds=request.get("age", 0)),
        nonce=uuid.uuid4().hex if request.get("nonce", True) else None,
        label=request.get("label"),
        append_if_signature_exists="label" in request,
        body=request["body"].encode() if "body" in request else None,
        **options,
    )
    return message.headers


def public_pem(key: PrivateKeyTypes) -> str:
    return key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()


print(json.dumps({algorithm: public_pem(key) for algorithm, key in PRIVATE_KEYS.items()}), flush=True)
for line in sys.stdin:
    print(json.dumps(sign(json.loads(line))), flush=True)
