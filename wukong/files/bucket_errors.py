"""Explains a failed request to a bucket.

The libraries' texts and the store's answers have file ids, keys and signatures, so they are only searched, never shown.
"""

import re
from typing import Final

from wukong.files.bucket_access import KEYS

_CLOCK: Final = "the clocks of this machine and of the store differ; synchronize them"
_REGION: Final = f"the bucket is in another region; correct {KEYS}.region, and the endpoint if it names one"
_CAUSES: Final = (
    (
        # The addresses of EC2, of ECS and EKS, and of the token service, which the library hides.
        r"/latest/(api/token|meta-data/iam)|/v\d/credentials|performing POST REDACTED|Failed to read .*token file",
        f"the machine's role gives no credentials; attach a role, or set keys instead of {KEYS}.useRole",
    ),
    ("<Code>NoSuchBucket<", f"there is no such bucket; create it, or correct {KEYS}.bucket"),
    ("<Code>InvalidAccessKeyId<", f"the store does not know the access key; correct {KEYS}.accessKeyId"),
    ("<Code>SignatureDoesNotMatch<", f"the signature is refused; correct {KEYS}.secretAccessKey"),
    ("<Code>(ExpiredToken|InvalidToken)<", "the session token has expired or is wrong; renew it, and restart"),
    ("<Code>RequestTimeTooSkewed<|Request has expired|Request is not (yet valid|valid yet)", _CLOCK),
    ("<Code>(Authorization(HeaderMalformed|QueryParametersError)|(Permanent|Temporary)Redirect)<", _REGION),
    ("<Code>(IllegalLocationConstraintException|InvalidRegion(Name)?)<|redirect without LOCATION", _REGION),
    (
        "<Code>(SecondLevelDomainForbidden|PathStyleDomainForbidden)<|(?i:virtual.hosted.style)",
        f"the store needs the bucket in the host name; set {KEYS}.virtualHosted: true",
    ),
    (
        "<Code>AccessDenied<",
        "access is denied; check the bucket's name, and allow s3:GetObject, PutObject, DeleteObject and ListBucket",
    ),
    ("<Code>InvalidRange<", "it has a file that is too short; run `wukong files check`"),
    ("<Code>RequestTimeout<", "the store has ended an upload whose sender paused for too long"),
    ("<Code>SlowDown<", "the store limits the rate of requests"),
    (
        "Encountered object with invalid path",
        f"another program's object has a name that cannot be listed; set {KEYS}.prefix",
    ),
    (
        "invalid peer certificate|InvalidCertificate|certificate verify failed",
        "its certificate is not trusted, has expired or is for another name; SSL_CERT_FILE can name its authority",
    ),
    ("InvalidContentType|WRONG_VERSION_NUMBER", f"it does not use TLS at this port; correct {KEYS}.endpoint"),
    ("dns error|ClientConnectorDNSError", f"its host name is not found; check {KEYS}.endpoint and the DNS"),
    (
        "kind: Connect|ConnectError|ClientConnector|ConnectionTimeout",
        f"it cannot be reached; check that it runs, {KEYS}.endpoint and the firewall",
    ),
)
_FULL: Final = "<Code>(QuotaExceeded|XMinioStorageFull|XMinioAdminBucketQuotaExceeded)<|status code: 507"


def is_missing_object(text: str) -> bool:
    """A 404 alone does not say so: it also answers for a missing bucket, and at an address that has no store."""
    return "<Code>NoSuchKey<" in text


def is_wrong_range(text: str) -> bool:
    """Whether the library has refused a response, because it does not have the status and header of the range."""
    return re.search("NotPartial|UnexpectedRange|(No|Invalid|Parse)ContentRange", text) is not None


def is_full(text: str) -> bool:
    return re.search(_FULL, text) is not None


def explain(text: str) -> str:
    """The cause of an error with this text, and what to do. It is the same each time, so that it is logged once."""
    if is_full(text):
        return "it is full; make room there, or raise its quota"
    if cause := next((cause for pattern, cause in _CAUSES if re.search(pattern, text)), None):
        region = re.search("<Region>([a-z0-9-]{1,30})<", text)
        return f"{cause}. The store expects {region[1]}" if region and cause == _REGION else cause
    if (status := re.search(r"status code: (\d{3})", text)) is None:
        return "the connection has broken, or the answer is not that of an S3 store"
    code = re.search("<Code>([A-Za-z]{1,40})<", text)
    advice = "see the store's log" if status[1] >= "500" else f"check {KEYS}.endpoint and virtualHosted"
    return f"it answers with status {status[1]}{f' ({code[1]})' if code else ''}; {advice}"
