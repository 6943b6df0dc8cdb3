//! Decodes text files as Windows tools and spreadsheets save them.

/// Decodes UTF-8, UTF-16 or Latin-1 without a byte order mark, and ends every line with a line feed.
///
/// # Errors
/// Fails if the file is not text, or if it has more than `bytes_max` bytes as UTF-8.
pub(crate) fn decode(bytes: Vec<u8>, bytes_max: u64) -> Result<String, String> {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let (pairs, odd) = bytes.as_chunks::<2>();
        let chars = char::decode_utf16(pairs.iter().copied().map(unit));
        if !odd.is_empty() || chars.clone().any(|c| c.is_err()) {
            return Err("the file is damaged or cut short: it is not valid UTF-16".to_owned());
        }
        collect(chars.flatten(), bytes_max)
    };
    // Excel's plain CSV is in a Windows code page. Keys are ASCII, so only a name can be misread.
    let latin1 = |byte: &u8| match byte {
        0x80..0xa0 => char::REPLACEMENT_CHARACTER,
        _ => char::from(*byte),
    };
    let mut text = match bytes[..] {
        [b'P', b'K', 3, 4, ..] | [0xd0, 0xcf, 0x11, 0xe0, ..] | [0x1f, 0x8b, ..] => {
            return Err(
                "found a workbook or an archive, expected a text file. Unpack an archive, \
                        and save a workbook as CSV"
                    .to_owned(),
            );
        }
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => utf16(u16::from_le_bytes)?,
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => utf16(u16::from_be_bytes)?,
        _ => String::from_utf8(bytes)
            .or_else(|error| collect(error.as_bytes().iter().map(latin1), bytes_max))?,
    };
    text.drain(..text.len() - text.trim_start_matches('\u{feff}').len());
    if text.contains('\r') {
        text = text.replace("\r\n", "\n");
        text = text.replace('\r', "\n");
    }
    text.shrink_to_fit();
    Ok(text)
}

fn collect(chars: impl Iterator<Item = char> + Clone, bytes_max: u64) -> Result<String, String> {
    let bytes: usize = chars.clone().map(char::len_utf8).sum();
    if bytes as u64 > bytes_max {
        return Err(format!("the file has more than {bytes_max} bytes as UTF-8"));
    }
    let mut text = String::with_capacity(bytes);
    text.extend(chars);
    Ok(text)
}
