//! A blocking client for one S3 bucket, which holds one piece of an object in memory at a time.
//!
//! It has a runtime of its own, so that hashing and TLS never delay the node's tasks.

use super::listing::TolerantListings;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Setting, Checksum};
use object_store::path::Path as ObjectKey;
use object_store::{
    ClientConfigKey, GetOptions, MultipartUpload, ObjectStore, ObjectStoreExt, RetryConfig,
};
use std::error::Error;
use std::io::{self, Cursor, Read, Write};
use tokio::runtime::Runtime;

/// The bytes in one request. S3 wants at least 5 MiB in every part but the last.
const PIECE_BYTES: u64 = 8 << 20;

/// Parts grow so that an object has about this many at most. S3 allows 10,000.
const PARTS_MAX: u64 = 9_000;

/// How long one request may take, unless `AWS_TIMEOUT` is set.
const REQUEST_DEADLINE: &str = "2m";

/// How often a failed request is repeated.
const RETRIES_MAX: usize = 3;

/// The most characters of an error that are shown.
const ERROR_CHARS_MAX: usize = 600;

pub(super) struct S3Bucket {
    client: AmazonS3,
    runtime: Runtime,
}

impl S3Bucket {
    /// Takes the endpoint and the credentials from the `AWS_*` variables. This sends nothing yet.
    pub(super) fn new(name: &str) -> io::Result<Self> {
        // This fails only if the process already has a provider.
        drop(rustls::crypto::ring::default_provider().install_default());
        let mut builder = AmazonS3Builder::from_env()
            .with_bucket_name(name)
            .with_http_connector(TolerantListings)
            // Some providers lack the call that deletes several objects.
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig {
                max_retries: RETRIES_MAX,
                ..RetryConfig::default()
            });
        // As in the tools of AWS, an endpoint that begins with `http://` needs no second setting.
        for (variable, key, default) in [
            ("AWS_ALLOW_HTTP", ClientConfigKey::AllowHttp, "true"),
            ("AWS_TIMEOUT", ClientConfigKey::Timeout, REQUEST_DEADLINE),
        ] {
            if std::env::var_os(variable).is_none() {
                builder = builder.with_config(Setting::Client(key), default);
            }
        }
        // A bucket with Object Lock refuses a part without a checksum. The variable is that of AWS's tools.
        let calculation = std::env::var("AWS_REQUEST_CHECKSUM_CALCULATION").unwrap_or_default();
        if builder.get_config_value(&Setting::Checksum).is_none()
            && !calculation.eq_ignore_ascii_case("when_required")
        {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        check_settings(&builder)?;
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        Ok(Self {
            client: builder.build().map_err(|error| explain(&error))?,
            runtime: runtime.enable_all().build()?,
        })
    }

    fn run<T>(&self, request: impl Future<Output = object_store::Result<T>>) -> io::Result<T> {
        self.runtime
            .block_on(request)
            .map_err(|error| explain(&error))
    }

    /// The names of the objects directly under a prefix.
    pub(super) fn list(&self, prefix: &ObjectKey) -> io::Result<Vec<String>> {
        let found = self.run(self.client.list_with_delimiter(Some(prefix)))?;
        let names = found.objects.iter().filter_map(|it| it.location.filename());
        Ok(names.map(str::to_owned).collect())
    }

    pub(super) fn remove(&self, key: &ObjectKey) -> io::Result<()> {
        self.run(self.client.delete(key))
    }

    /// Uploads what `write` writes, which is about `bytes` long. The object appears only when it is
    /// complete.
    pub(super) fn put(
        &self,
        key: &ObjectKey,
        bytes: u64,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut upload = ObjectWriter {
            bucket: self,
            part: Vec::new(),
            part_bytes: usize::try_from(PIECE_BYTES.max(bytes / PARTS_MAX))
                .map_err(io::Error::other)?,
            parts: self.run(self.client.put_multipart(key))?,
        };
        let result = write(&mut upload)
            .and_then(|()| upload.send_part())
            .and_then(|()| self.run(upload.parts.complete()));
        if result.is_err() {
            // If this fails too, the parts stay invisible until the bucket's lifecycle rule ends them.
            drop(self.run(upload.parts.abort()));
        }
        result.map(drop)
    }

    /// Opens an object, and returns it with its size.
    pub(super) fn get(self, key: ObjectKey) -> io::Result<(impl Read, u64)> {
        let mut object = ObjectReader {
            bucket: self,
            key,
            piece: Cursor::default(),
            fetched: 0,
            size: 0,
        };
        object.fetch_piece()?;
        let size = object.size;
        Ok((object, size))
    }
}

struct ObjectWriter<'a> {
    bucket: &'a S3Bucket,
    parts: Box<dyn MultipartUpload>,
    part: Vec<u8>,
    part_bytes: usize,
}

impl ObjectWriter<'_> {
    fn send_part(&mut self) -> io::Result<()> {
        let part = std::mem::take(&mut self.part);
        self.bucket.run(self.parts.put_part(part.into()))
    }
}

impl Write for ObjectWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.part.len() == self.part_bytes {
            self.send_part()?;
        }
        let room = self.part_bytes - self.part.len();
        self.part.write(&bytes[..bytes.len().min(room)])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct ObjectReader {
    bucket: S3Bucket,
    key: ObjectKey,
    piece: Cursor<Vec<u8>>,
    fetched: u64,
    size: u64,
}

impl ObjectReader {
    fn fetch_piece(&mut self) -> io::Result<()> {
        let options = GetOptions::new().with_range(Some(self.fetched..self.fetched + PIECE_BYTES));
        let response = self
            .bucket
            .run(self.bucket.client.get_opts(&self.key, options))?;
        self.size = response.meta.size;
        let piece = self.bucket.run(response.bytes())?;
        self.fetched += piece.len() as u64;
        self.piece = Cursor::new(piece.into());
        Ok(())
    }
}

impl Read for ObjectReader {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        if self.piece.position() == self.piece.get_ref().len() as u64 && self.fetched < self.size {
            self.fetch_piece()?;
        }
        self.piece.read(bytes)
    }
}

/// Rejects the settings with which the client would panic when it signs a request.
fn check_settings(builder: &AmazonS3Builder) -> io::Result<()> {
    let check = |setting, variable, is_valid: fn(&str) -> bool, expected| {
        if builder
            .get_config_value(&setting)
            .is_none_or(|it| is_valid(&it))
        {
            return Ok(());
        }
        Err(io::Error::other(format!("{variable} must be {expected}")))
    };
    let is_url = |text: &str| {
        let is_http = |url: reqwest::Url| matches!(url.scheme(), "http" | "https");
        text.contains("://")
            && !text.contains('@')
            && text.parse::<hyper::Uri>().is_ok()
            && text.parse().is_ok_and(is_http)
    };
    let is_word = |text: &str| text.bytes().all(|it| it.is_ascii_graphic());
    let (url, word) = (
        "a URL such as https://s3.example.com",
        "without spaces and line breaks",
    );
    check(Setting::Endpoint, "AWS_ENDPOINT_URL", is_url, url)?;
    check(Setting::S3Endpoint, "AWS_ENDPOINT_URL_S3", is_url, url)?;
    check(
        Setting::Region,
        "AWS_REGION",
        is_plain_name,
        "a name such as eu-west-1",
    )?;
    check(Setting::AccessKeyId, "AWS_ACCESS_KEY_ID", is_word, word)?;
    check(Setting::Token, "AWS_SESSION_TOKEN", is_word, word)
}

/// True if the text can be the name of a bucket or a region.
pub(super) fn is_plain_name(text: &str) -> bool {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-._".contains(it);
    !text.is_empty() && text.chars().all(is_allowed)
}

/// Describes an error with its cause. Of an XML response only the code is kept, because the rest can
/// repeat the request's session token.
fn explain(error: &object_store::Error) -> io::Error {
    let mut text = error.to_string();
    let causes = std::iter::successors(error.source(), |&cause| cause.source());
    if let Some(cause) = causes.last().map(ToString::to_string)
        && !text.contains(&cause)
    {
        text = format!("{text}: {cause}");
    }
    let code = text.split_once("<Code>").map_or("", |(_, rest)| rest);
    let shown = [&text, code].map(|part| part.split('<').next().unwrap_or_default());
    let shown: String = shown.concat().chars().take(ERROR_CHARS_MAX).collect();
    io::Error::other(format!(
        "{shown}. Check the location and the AWS_* variables"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_has_the_code_of_a_response_and_not_its_copy_of_the_token() {
        let body = "403: <Error><Code>ExpiredToken</Code><Token-0>secret</Token-0></Error>";
        let (store, source) = ("S3", body.into());
        let shown = explain(&object_store::Error::Generic { store, source }).to_string();
        assert!(
            shown.contains("403: ExpiredToken.") && !shown.contains("secret"),
            "{shown}"
        );
    }
}
