//! Rewrites the request lines that Go's HTTP server accepts and hyper rejects.
//!
//! The rewriter tracks body lengths to find each request line. It never rejects input: after
//! anything that it cannot parse, it copies all bytes unchanged and leaves the decision to hyper.

use std::sync::mpsc;

use executor_docker::LongQuery;
use percent_encoding::{AsciiSet, percent_encode};

/// The longest request line, which is also Go's limit for the head of a request.
const LINE_BYTES_MAX: usize = 1 << 20;

/// The longest URL that hyper accepts.
const URI_BYTES_MAX: usize = 65_534;

/// The characters that hyper rejects in a query. Non-ASCII bytes are always escaped.
const REJECTED: &AsciiSet = &AsciiSet::EMPTY.add(b'"').add(b'<').add(b'>');

/// The parser's position in a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    RequestLine,
    Header(Framing),
    /// The remaining bytes of a fixed-length body.
    Body(u64),
    ChunkSize,
    /// The remaining bytes of a chunk, including its line break.
    Chunk(u64),
    Trailer,
    /// Not HTTP, or not understood.
    Opaque,
}

/// How the body of a request ends, by its headers so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Framing {
    Length(u64),
    Chunked,
}

/// Rewrites the input of one connection.
pub(crate) struct Rewriter {
    part: Part,
    /// The beginning of a line whose end has not arrived.
    line: Vec<u8>,
    /// Gets one entry for each request: the query that was taken out of its URL, if any.
    queries: mpsc::Sender<Option<LongQuery>>,
}

impl Rewriter {
    pub(crate) fn new(queries: mpsc::Sender<Option<LongQuery>>) -> Self {
        Self { part: Part::RequestLine, line: Vec::new(), queries }
    }

    /// Consumes bytes from the client, and appends the rewritten bytes to `out`.
    pub(crate) fn feed(&mut self, mut input: &[u8], out: &mut Vec<u8>) {
        while !input.is_empty() {
            let taken = match self.part {
                Part::Opaque => return out.extend_from_slice(input),
                Part::Body(left) | Part::Chunk(left) => self.take_data(left, input, out),
                _ => self.take_line(input, out),
            };
            input = &input[taken..];
        }
    }

    /// Returns the bytes that are still buffered when the input ends.
    pub(crate) fn finish(self) -> Vec<u8> {
        self.line
    }

    fn take_data(&mut self, left: u64, input: &[u8], out: &mut Vec<u8>) -> usize {
        let count = usize::try_from(left).map_or(input.len(), |left| left.min(input.len()));
        out.extend_from_slice(&input[..count]);
        self.part = match (self.part, left - count as u64) {
            (Part::Chunk(_), 0) => Part::ChunkSize,
            (Part::Chunk(_), left) => Part::Chunk(left),
            (_, 0) => Part::RequestLine,
            (_, left) => Part::Body(left),
        };
        count
    }

    fn take_line(&mut self, input: &[u8], out: &mut Vec<u8>) -> usize {
        let end = input.iter().position(|byte| *byte == b'\n');
        let piece = end.map_or(input, |end| &input[..=end]);
        self.line.extend_from_slice(piece);
        // A client that speaks TLS, for example, may never end its line.
        let is_binary = |byte: &u8| byte.is_ascii_control() && !b"\t\r\n".contains(byte);
        if self.line.len() > LINE_BYTES_MAX || piece.iter().any(is_binary) {
            self.part = Part::Opaque;
            out.extend(std::mem::take(&mut self.line));
        } else if end.is_some() {
            let line = std::mem::take(&mut self.line);
            self.end_line(&line, out);
        }
        piece.len()
    }

    fn end_line(&mut self, line: &[u8], out: &mut Vec<u8>) {
        let is_empty = matches!(line, b"\n" | b"\r\n");
        if self.part == Part::RequestLine && !is_empty {
            let _closed = self.queries.send(rewrite(line, out));
            self.part = Part::Header(Framing::Length(0));
            return;
        }
        out.extend_from_slice(line);
        let next = match (self.part, is_empty) {
            (Part::Header(Framing::Length(0)) | Part::Trailer, true) => Some(Part::RequestLine),
            (Part::Header(Framing::Length(length)), true) => Some(Part::Body(length)),
            (Part::Header(Framing::Chunked), true) => Some(Part::ChunkSize),
            (Part::Header(framing), false) => after_header(framing, line).map(Part::Header),
            (Part::ChunkSize, _) => after_chunk_size(line),
            (part, _) => Some(part),
        };
        self.part = next.unwrap_or(Part::Opaque);
    }
}

/// Appends a request line as hyper accepts it, and returns its query if that does not fit.
fn rewrite(line: &[u8], out: &mut Vec<u8>) -> Option<LongQuery> {
    let Some((method, path, query, version)) = split(line) else {
        out.extend_from_slice(line);
        return None;
    };
    let query = percent_encode(query, REJECTED).to_string();
    let fits = path.len() + query.len() <= URI_BYTES_MAX;
    let kept = if fits { query.as_bytes() } else { &[] };
    out.extend([method, b" ", path, kept, b" ", version].concat());
    (!fits).then(|| LongQuery(query[query.len().min(1)..].into()))
}

/// Method, path, query with its question mark, and version with the line break.
type RequestLine<'a> = (&'a [u8], &'a [u8], &'a [u8], &'a [u8]);

fn split(line: &[u8]) -> Option<RequestLine<'_>> {
    let mut words = line.splitn(3, |byte| *byte == b' ');
    let (method, target, version) = (words.next()?, words.next()?, words.next()?);
    // hyper would reject control characters, but it never sees a long query.
    if target.iter().any(u8::is_ascii_control) {
        return None;
    }
    let (path, query) = target.split_at(target.iter().position(|byte| *byte == b'?')?);
    Some((method, path, query, version))
}

/// Returns the framing after a header, or `None` if it is invalid or requests an upgrade.
fn after_header(framing: Framing, line: &[u8]) -> Option<Framing> {
    let (name, value) = line.split_at(line.iter().position(|byte| *byte == b':')?);
    let is = |wanted: &str| name.eq_ignore_ascii_case(wanted.as_bytes());
    if is("upgrade") {
        None
    } else if is("transfer-encoding") {
        // hyper rejects a request whose last encoding is not `chunked`.
        Some(Framing::Chunked)
    } else if is("content-length") && framing != Framing::Chunked {
        let length = str::from_utf8(value[1..].trim_ascii()).ok()?;
        length.parse().ok().map(Framing::Length)
    } else {
        Some(framing)
    }
}

fn after_chunk_size(line: &[u8]) -> Option<Part> {
    let digits = line.split(|byte| !byte.is_ascii_hexdigit()).next()?;
    match u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()? {
        0 => Some(Part::Trailer),
        size => size.checked_add(2).map(Part::Chunk),
    }
}

#[cfg(test)]
mod tests {
    use percent_encoding::percent_decode;
    use types::Entropy;
    use types::entropy::SeededEntropy;

    use super::*;

    /// Data that would be rewritten if it were taken for a request.
    const DECOY: &[u8] = b"GET /a?\"<> HTTP/1.1\r\nContent-Length: 9\r\n\r\n0\r\n\r\n\x00\xff";

    /// What a client sends, and what hyper and the handler must get for it.
    #[derive(Default)]
    struct Traffic {
        sent: Vec<u8>,
        expected: Vec<u8>,
        queries: Vec<Option<LongQuery>>,
    }

    impl Traffic {
        fn plain(&mut self, bytes: impl AsRef<[u8]>) {
            self.sent.extend(bytes.as_ref());
            self.expected.extend(bytes.as_ref());
        }

        fn request_line(&mut self, random: &mut SeededEntropy) {
            let pieces: [(&[u8], &str); 6] = [
                (b"\"", "%22"),
                (b"<", "%3C"),
                (b">", "%3E"),
                (b"\xe9", "%E9"),
                (b"%22", "%22"),
                (b"&a={b:[?]}", "&a={b:[?]}"),
            ];
            self.plain(["", "\r\n"][below(random, 2)]);
            self.plain("POST /a");
            let is_long = random.below(50) == 0;
            let mut query = "x".repeat(if is_long { URI_BYTES_MAX } else { 0 });
            self.sent.extend(format!("?{query}").bytes());
            for _ in 0..random.below(6) {
                let (raw, escaped) = pieces[below(random, pieces.len())];
                self.sent.extend(raw);
                query += escaped;
            }
            if !is_long {
                self.expected.extend(format!("?{query}").bytes());
            }
            self.queries.push(is_long.then(|| LongQuery(query.into())));
            self.plain(" HTTP/1.1\r\nX-Note: a?\"b\" c\r\n");
        }

        fn body(&mut self, random: &mut SeededEntropy) {
            let data = &DECOY[..1 + below(random, DECOY.len())];
            match random.below(3) {
                0 => self.plain(["\r\n", "\n", "Content-Length: 0\r\n\r\n"][below(random, 3)]),
                1 => {
                    self.plain(format!("content-LENGTH:\t{} \r\n\r\n", data.len()));
                    self.plain(data);
                }
                _ => {
                    self.plain("Transfer-Encoding: chunked\r\nContent-Length: 3\r\n\r\n");
                    for _ in 0..random.below(3) {
                        let extension = ["", ";a=b"][below(random, 2)];
                        self.plain(format!("{:X}{extension}\r\n", data.len()));
                        self.plain([data, b"\r\n"].concat());
                    }
                    self.plain(["0\r\n\r\n", "0\r\nA: b?\" c\r\n\r\n"][below(random, 2)]);
                }
            }
        }

        fn random(random: &mut SeededEntropy) -> Self {
            let mut traffic = Self::default();
            for _ in 0..random.below(6) {
                traffic.request_line(random);
                traffic.body(random);
            }
            if random.below(3) == 0 {
                traffic.request_line(random);
                traffic.plain([b"Upgrade: tcp\r\n\r\n", DECOY].concat());
            }
            traffic
        }
    }

    fn below(random: &mut SeededEntropy, limit: usize) -> usize {
        usize::try_from(random.below(limit as u64)).unwrap()
    }

    /// Feeds the bytes in pieces of random sizes.
    fn rewritten(mut sent: &[u8], random: &mut SeededEntropy) -> (Vec<u8>, Vec<Option<LongQuery>>) {
        let (queries, taken) = mpsc::channel();
        let (mut rewriter, mut out) = (Rewriter::new(queries), Vec::new());
        let piece_max = [3, 40, 100_000][below(random, 3)];
        while !sent.is_empty() {
            let (piece, rest) = sent.split_at(sent.len().min(1 + below(random, piece_max)));
            rewriter.feed(piece, &mut out);
            sent = rest;
        }
        out.extend(rewriter.finish());
        (out, taken.iter().collect())
    }

    #[test]
    fn only_queries_change_however_the_input_is_split() {
        for seed in 0..1_000 {
            let random = &mut SeededEntropy::new(seed);
            let traffic = Traffic::random(random);
            let (out, queries) = rewritten(&traffic.sent, random);
            assert!(out == traffic.expected, "seed {seed}");
            assert!(queries == traffic.queries, "seed {seed}");
        }
    }

    #[test]
    fn damaged_input_loses_no_byte() {
        let decoded = |bytes: &[u8]| percent_decode(bytes).collect::<Vec<_>>();
        for seed in 0..2_000 {
            let random = &mut SeededEntropy::new(seed);
            let mut sent = Traffic::random(random).sent;
            sent.truncate(below(random, 2_000));
            for _ in 0..sent.len().min(4) {
                let at = below(random, sent.len());
                sent[at] = b"\r\n :?f9\x00\""[below(random, 9)];
            }
            let out = rewritten(&sent, random).0;
            assert_eq!(decoded(&out), decoded(&sent), "seed {seed}");
        }
    }

    #[test]
    fn a_line_that_is_too_long_or_binary_is_not_held_back() {
        for sent in [vec![b'a'; LINE_BYTES_MAX + 1], b"\x16\x03\x01".to_vec()] {
            let mut out = Vec::new();
            Rewriter::new(mpsc::channel().0).feed(&sent, &mut out);
            assert!(out == sent);
        }
    }
}
