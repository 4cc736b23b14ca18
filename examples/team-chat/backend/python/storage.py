"""Signed addresses with which browsers write and read the files of a private S3 bucket.

The functions can block while boto3 renews its credentials, so call them in a thread.
"""

import os

import boto3
from botocore.config import Config

BUCKET = os.environ.get("S3_BUCKET")
ENDPOINT = os.environ.get("S3_ENDPOINT") or None
REGION = os.environ.get("AWS_REGION") or "us-east-1"
LIFETIME_S = 300
STYLE = os.environ.get("S3_ADDRESSING_STYLE") or ("path" if ENDPOINT else "virtual")
if STYLE not in ("path", "virtual"):
    raise SystemExit("S3_ADDRESSING_STYLE must be path or virtual")

if BUCKET:
    # The older kind of signature, which is the default for addresses, does not cover the size.
    config = Config(signature_version="s3v4", s3={"addressing_style": STYLE})
    s3 = boto3.client("s3", endpoint_url=ENDPOINT, region_name=REGION, config=config)


def sign_upload(key: str, headers: dict[str, str], size: int) -> str:
    """The signature covers the size and both headers, so the storage refuses an upload with other values."""
    fields = {
        "Bucket": BUCKET,
        "Key": key,
        "ContentLength": size,
        "ContentType": headers["Content-Type"],
        "ContentDisposition": headers["Content-Disposition"],
    }
    return s3.generate_presigned_url("put_object", fields, LIFETIME_S)


def sign_download(key: str) -> str:
    return s3.generate_presigned_url("get_object", {"Bucket": BUCKET, "Key": key}, LIFETIME_S)
