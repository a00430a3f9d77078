"""Uses the S3 server at the URL in the first argument, and prints one line for each step."""
import io
import os
import ssl
import sys
import time
import urllib.request

import boto3
from boto3.s3.transfer import TransferConfig
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

url, bucket = sys.argv[1:]


def client(secret):
    return boto3.client("s3", endpoint_url=url, verify="ca.pem", region_name="us-east-1",
                        aws_access_key_id="tester", aws_secret_access_key=secret,
                        config=Config(signature_version="s3v4", s3={"addressing_style": "path"},
                                      retries={"total_max_attempts": 1}))


def step(name, do):
    try:
        print(f"{name}: {do()}")
    except ClientError as e:
        print(f"{name}: {e.response['Error']['Code']}")


def get(key, **more):
    return s3.get_object(Bucket=bucket, Key=key, **more)


def round_trip(key):
    s3.put_object(Bucket=bucket, Key=key, Body=key.encode(), Metadata={"under_score": "a  b"})
    answer = get(key)
    return answer["Body"].read() == key.encode() and list(answer["Metadata"].values()) == ["a  b"]


def multipart():
    s3.upload_fileobj(io.BytesIO(big), bucket, "big", Config=TransferConfig(5 << 20, multipart_chunksize=5 << 20))
    return get("big")["Body"].read() == big


def presigned():
    link = s3.generate_presigned_url("get_object", {
        "Bucket": bucket, "Key": "a b+c", "ResponseContentDisposition": 'attachment; filename="a;b"'})
    answer = urllib.request.urlopen(link, context=ssl.create_default_context(cafile="ca.pem"))
    return answer.read(), answer.headers["Content-Disposition"]


def encoded():
    s3.put_object(Bucket=bucket, Key="packed", Body=b"not gzip", ContentEncoding="gzip")
    return get("packed")["Body"].read()


def refused():
    """The server refuses before the body is sent. boto3 waits a second for that, which a busy machine may miss."""
    for _ in range(20):
        began = time.monotonic()
        try:
            return stranger.put_object(Bucket=bucket, Key="no", Body=io.BytesIO(big))
        except BotoCoreError:
            if time.monotonic() - began < 1:
                raise


s3, stranger, big = client("tester-secret"), client("wrong"), os.urandom(11 << 20)
s3.create_bucket(Bucket=bucket)
for key in ["plain", "a b+c", "ä/€%2F?#&=;", "a//b", "a/../b", "/a"]:
    step(f"key {key}", lambda: round_trip(key))
step("multipart", multipart)
step("range", lambda: get("big", Range="bytes=100-199")["Body"].read() == big[100:200])
step("head", lambda: s3.head_object(Bucket=bucket, Key="big")["ContentLength"])
step("empty", lambda: s3.put_object(Bucket=bucket, Key="empty", Body=io.BytesIO())["ETag"])
step("copy", lambda: "ETag" in s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/a b+c")["CopyObjectResult"])
step("list", lambda: [o["Key"] for o in s3.list_objects_v2(Bucket=bucket, Prefix="a ")["Contents"]])
step("presigned", presigned)
step("encoded", encoded)
for _ in range(5):
    step("refused", refused)
