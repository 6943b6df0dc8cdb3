//! Recognizes the columns of a key file by the names that other systems give them.

pub(super) const COLUMNS: &str =
    "license, either key or sha256, and optionally name, scopes and expires";

/// The most columns in a row.
pub(super) const COLUMNS_MAX: usize = 1024;

/// The longest word of a column's name that a message shows. A longer one may be a key.
const SHOWN_WORD_BYTES_MAX: usize = 15;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyFileColumn {
    License,
    Key,
    Sha256,
    Name,
    Scopes,
    Expires,
    /// Says that a key works, such as `enabled`. Ignoring it could admit a key that was blocked.
    InUse,
    /// Says that a key does not work, such as `revoked_at`.
    Blocked,
    /// Restricts a key in a way that cannot be imported, such as `allowed_ips`.
    Restriction,
    Ignored,
    Unnamed,
}

impl KeyFileColumn {
    /// Letter case, spaces and punctuation do not matter, so `API Key` is the same as `api_key`.
    pub(super) fn named(text: &str) -> Self {
        let mut name = text.to_lowercase();
        name.retain(char::is_alphanumeric);
        let has = |parts: &str| parts.split(' ').any(|part| name.contains(part));
        match name.as_str() {
            "" => Self::Unnamed,
            "license" | "licence" | "licenseid" | "licenceid" => Self::License,
            "key" | "apikey" | "licensekey" | "licencekey" | "keyvalue" | "value" | "token"
            | "apitoken" | "accesstoken" | "secret" | "secretkey" | "credential" => Self::Key,
            "sha256" | "hash" | "keyhash" | "apikeyhash" | "tokenhash" | "hashedkey"
            | "keysha256" | "sha256hash" => Self::Sha256,
            "name" | "keyname" | "label" => Self::Name,
            "scopes" | "scope" | "permissions" => Self::Scopes,
            "expires" | "expiresat" | "expireson" | "expireat" | "expiry" | "expirydate"
            | "expiration" | "expirationdate" | "expiredate" | "validuntil" | "validto"
            | "notafter" => Self::Expires,
            "activated" | "isactivated" | "live" | "islive" | "valid" | "isvalid" | "state"
            | "environment" | "env" | "mode" | "livemode" => Self::InUse,
            "test" | "istest" | "testmode" | "testkey" => Self::Blocked,
            _ if has(
                "revo disabl deactiv inactiv block locked sandbox suspen delet banned cancel archiv expired",
            ) =>
            {
                Self::Blocked
            }
            "ttl" | "ip" | "ips" | "ipaddresses" | "ipranges" | "cidr" | "cidrs" | "enddate"
            | "endsat" => Self::Restriction,
            _ if has("enabled status") || (name.ends_with("active") && !has("last")) => Self::InUse,
            _ if has(
                "expir until notbefore validfrom scope permission allow whitelist restrict",
            ) =>
            {
                Self::Restriction
            }
            _ => Self::Ignored,
        }
    }

    pub(super) fn is_secret(self) -> bool {
        matches!(self, Self::Key | Self::Sha256)
    }

    fn is_imported(self) -> bool {
        self.is_secret()
            || matches!(
                self,
                Self::License | Self::Name | Self::Scopes | Self::Expires
            )
    }
}

/// The columns of a file, each with the words by which messages refer to it.
pub(super) struct KeyFileHeader(Vec<(KeyFileColumn, String)>);

impl KeyFileHeader {
    pub(super) fn of(names: &[&str]) -> Result<Self, String> {
        let columns = names.iter().enumerate();
        let columns = columns.map(|(at, name)| (KeyFileColumn::named(name), label(at, name)));
        let header = Self(columns.collect());
        let has_secret = header.0.iter().any(|(column, _)| column.is_secret());
        let missing = match (header.position(KeyFileColumn::License), has_secret) {
            (Some(_), true) => return header.without_repeats(),
            (None, true) => "license. Add one with the id of each key's license",
            (Some(_), false) => "key or sha256. Rename the one that has the keys",
            (None, false) => return Err(no_header()),
        };
        let unknown = match Vec::from_iter(header.ignored().take(20)).join(", ") {
            unknown if unknown.is_empty() => unknown,
            unknown => format!(". These are not known: {unknown}"),
        };
        Err(format!("there is no column named {missing}{unknown}"))
    }

    fn without_repeats(mut self) -> Result<Self, String> {
        for at in 0..self.0.len() {
            let column = self.column(at);
            match self.position(column).filter(|first| *first < at) {
                Some(_) if column == KeyFileColumn::Name => self.0[at].0 = KeyFileColumn::Ignored,
                Some(first) if column.is_imported() => {
                    let (first, second) = (&self.0[first].1, &self.0[at].1);
                    return Err(format!(
                        "{first} and {second} mean the same. Remove one of the two"
                    ));
                }
                _ => {}
            }
        }
        Ok(self)
    }

    pub(super) fn column(&self, at: usize) -> KeyFileColumn {
        self.0
            .get(at)
            .map_or(KeyFileColumn::Unnamed, |(column, _)| *column)
    }

    fn position(&self, wanted: KeyFileColumn) -> Option<usize> {
        self.0.iter().position(|(column, _)| *column == wanted)
    }

    pub(super) fn ignored(&self) -> impl Iterator<Item = &str> {
        let ignored = self
            .0
            .iter()
            .filter(|(it, _)| *it == KeyFileColumn::Ignored);
        ignored.map(|(_, label)| label.as_str())
    }

    /// Checks that a cell which is not imported can be left out without giving its key more access.
    pub(super) fn check_other(&self, at: usize, cell: &str) -> Result<(), String> {
        let is = |words: &str| words.split(' ').any(|it| it.eq_ignore_ascii_case(cell));
        let is_no = || is("false f no n 0 - [] {}");
        let is_yes =
            || is("true t yes y 1 on ok active enabled valid approved live prod production");
        let problem = match self.column(at) {
            KeyFileColumn::Ignored => return Ok(()),
            KeyFileColumn::InUse if is_yes() => return Ok(()),
            KeyFileColumn::Blocked | KeyFileColumn::Restriction if is_no() => return Ok(()),
            KeyFileColumn::InUse | KeyFileColumn::Blocked => {
                "says that this may not be a live key in use. Remove the row, or remove the column \
                 if all keys should work"
            }
            KeyFileColumn::Restriction => {
                "may restrict the key, and cannot be imported. Rename it to scopes or expires if it \
                 is one of those, or else remove it"
            }
            _ => {
                return Err(format!(
                    "cell {} belongs to no column. Put quotes around a value that contains the delimiter",
                    at + 1
                ));
            }
        };
        Err(format!("{} {problem}", self.0[at].1))
    }
}

pub(super) fn no_header() -> String {
    format!("expected the names of the columns, which are {COLUMNS}. Add that row")
}

/// Refers to a column by its name if that consists of plain words, and otherwise by its number,
/// because the row may have a key in its place.
fn label(at: usize, name: &str) -> String {
    let is_word =
        |word: &str| word.len() <= SHOWN_WORD_BYTES_MAX && word.chars().all(char::is_alphabetic);
    match name.len() <= 3 * SHOWN_WORD_BYTES_MAX && name.split([' ', '_', '-']).all(is_word) {
        true => format!("column `{name}`"),
        false => format!("column {}", at + 1),
    }
}
