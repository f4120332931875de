"""Checks the tokens of an identity provider through nginx. PyJWT signs them, and a small server has the provider's keys."""

import json
import tempfile
import threading
import time
from collections.abc import Callable
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler
from pathlib import Path
from typing import Any

import httpx
import jwt
from cluster import TIMEOUT_SECONDS, Cluster, quorate, running
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from proxy import EVENTS, nginx, payments

ISSUER = "https://login.example"
RSA, FOREIGN = (rsa.generate_private_key(65537, 2048) for _ in range(2))
KEYS: dict[str, Any] = {f"{kind}{bits}": RSA for kind in ("RS", "PS") for bits in (256, 384, 512)}
KEYS |= {
    "ES256": ec.generate_private_key(ec.SECP256R1()),
    "ES384": ec.generate_private_key(ec.SECP384R1()),
    "EdDSA": ed25519.Ed25519PrivateKey.generate(),
}
SHARED_SECRET = "a secret that the provider has published by mistake"


def publish(folder: Path, keys: dict[str, Any]) -> None:
    public = [
        {**jwt.get_algorithm_by_name(name).to_jwk(key.public_key(), True), "kid": name, "alg": name}
        for name, key in keys.items()
    ]
    unusable = [jwt.get_algorithm_by_name("HS256").to_jwk(SHARED_SECRET, True), {"kty": "new"}]
    (folder / "keys").write_text(json.dumps({"keys": unusable + public}))


def bearer(key: Any = RSA, algorithm: str = "RS256", **changes: object) -> dict[str, str]:
    claims = {
        "iss": ISSUER,
        "aud": ["mail", "quorate"],
        "exp": int(time.time()) + 900,
        "sub": "shop",
        "scope": "openid quorate:client",
    } | changes
    given = {name: value for name, value in claims.items() if value is not None}
    return {"authorization": f"Bearer {jwt.encode(given, key, algorithm, {'kid': algorithm})}"}


def until_every_node(cluster: Cluster, status: int, headers: dict[str, str]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while {cluster.http.get(f"{url}/v1/accounts", headers=headers).status_code for url in cluster.urls} != {
        status
    }:
        assert time.monotonic() < deadline, status
        time.sleep(0.2)


def check_the_refusals(pay: Callable[..., httpx.Response]) -> None:
    now, signed = int(time.time()), bearer()["authorization"].rpartition(".")[0]
    for cause, headers in [
        ("Authorization: Bearer", {}),
        ("expired", bearer(exp=now - 10)),
        ("audience", bearer(aud="mail")),
        ("no signed", bearer(None, "none")),
        ("not signed", {"authorization": f"{signed}."}),
        ("not signed", bearer(FOREIGN)),
        ("not signed", bearer(SHARED_SECRET, "HS256")),
        ("issuer", bearer(iss="https://other.example")),
        ("not valid yet", bearer(nbf=now + 600)),
        ("ID token", bearer(nonce="n")),
        ("logout token", bearer(events={})),
        ("bound to a key", bearer(cnf={"jkt": "k"})),
        *((f"`{claim}`", bearer(RSA, "RS256", **{claim: None})) for claim in ("exp", "aud", "iss", "sub")),
    ]:
        reply = pay(headers=headers)
        assert reply.status_code == 401 and cause in reply.json()["detail"], (cause, reply.text)
        assert reply.headers["www-authenticate"].startswith("Bearer")
    for scope in (None, "quorate:auditor", "quorate:node", ["quorate:auditor", "quorate:client"]):
        assert pay(headers=bearer(scope=scope)).status_code == 403, scope


def check_the_rights(cluster: Cluster, http: httpx.Client) -> None:
    rules, keys = cluster.folder / "rules.toml", [cluster.folder / name for name in ("risk", "law", "safe")]
    approvers = "".join(f'{key.name} = "{quorate("rules", "key", key).strip()}"\n' for key in keys)
    clients = 'shop = { read = "*", pay = "*" }\nviewer = { read = "*" }\n'
    rules.write_text(
        f"cluster = 7\nversion = 1\nfrom = 2020-01-01T00:00:00Z\n[approvers]\n{approvers}[clients]\n{clients}"
    )
    for key in keys[:2]:
        quorate("rules", "sign", rules, "--key", key)
    quorate("rules", "put", rules, *cluster.contact)
    for id, name in [(2, "shop"), (3, "viewer")]:
        [result] = http.post(
            "/v1/transfers", json=payments(range(id, id + 1)), headers=bearer(sub=name)
        ).json()
        assert (result["status"] == "created") == (name == "shop"), result
    [refusal] = http.get("/v1/refusals/3", headers=bearer(scope="quorate:auditor")).json()
    assert refusal["client"] == "client/viewer", refusal
    assert http.get("/v1/accounts", headers=bearer(sub="stranger")).json() == []


def check_the_tokens() -> None:
    with (
        tempfile.TemporaryDirectory() as name,
        HTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=name)) as provider,
    ):
        threading.Thread(target=provider.serve_forever, daemon=True).start()
        folder, keys = Path(name), f"http://127.0.0.1:{provider.server_port}/keys"
        (folder / "tokens.toml").write_text(
            f'[provider]\nissuer = "{ISSUER}"\naudience = "quorate"\nkeys = "{keys}"'
        )
        flags = [f"--http-tokens={folder}/tokens.toml", "--http-behind-proxy"]
        with running(nodes=3, flags=flags) as cluster, nginx(cluster) as http:
            until_every_node(cluster, 503, bearer())
            publish(folder, KEYS)
            until_every_node(cluster, 200, usual := bearer())
            cluster.http.headers.update(usual)
            cluster.open_accounts(ledgers=1)
            pay = partial(http.post, "/v1/transfers", json=payments(range(1, 2)))
            check_the_refusals(pay)
            statuses = [
                pay(headers=bearer(key, algorithm)).json()[0]["status"] for algorithm, key in KEYS.items()
            ]
            assert statuses == ["created"] + ["exists"] * 8, statuses
            stream = http.get("/v1/changes?after=now", headers=bearer(exp=int(time.time())) | EVENTS)
            assert stream.status_code == 200 and "expired" in stream.text, stream.text
            check_the_rights(cluster, http)

            publish(folder, {"RS256": FOREIGN})
            until_every_node(cluster, 200, bearer(FOREIGN))
            assert pay(headers=usual).status_code == 401
            tokens = folder / "tokens.toml"
            tokens.write_text(
                'refused = ["client/thief"]\n' + tokens.read_text().replace(keys, f"{keys}-mistyped")
            )
            until_every_node(cluster, 401, bearer(FOREIGN, sub="thief"))
            provider.shutdown()
            assert pay(headers=bearer(FOREIGN, jti="new")).status_code == 200
            # A node cannot tell a foreign key from a new one while the provider is down.
            unknown = cluster.http.get("/v1/accounts", headers=bearer(KEYS["ES256"], "ES256"))
            assert (unknown.status_code, unknown.headers["connection"]) == (503, "close"), unknown.text
    print(
        "behind nginx, only the provider's valid tokens pay, with their holders' rights and across a change of keys"
    )
