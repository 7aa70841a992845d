//! Splits a shell script into commands, and finds those that always run in the sourcing shell.
//! Nothing is evaluated. Where the structure is unclear, no command counts as certain.

/// The words between two operators, with their quotes.
#[derive(Debug, Default)]
pub(super) struct Command {
    /// Each with the line on which it starts.
    pub(super) words: Vec<(usize, String)>,
    /// It is outside every condition, loop, function, subshell, pipeline and here-document, and no
    /// earlier command can end the script.
    pub(super) is_certain: bool,
}

/// `text` has only `\n` as its line end.
pub(super) fn commands(text: &str) -> Vec<Command> {
    let mut parser = Parser { rest: text, line: 1, ..Parser::default() };
    while !parser.rest.is_empty() {
        parser.step();
    }
    parser.end_command(true);
    if parser.is_unbalanced || !parser.blocks.is_empty() {
        for command in &mut parser.commands {
            command.is_certain = false;
        }
    }
    parser.commands
}

/// An open compound command.
struct Block {
    closer: &'static str,
    /// It is, or is within, the body of a function.
    is_function: bool,
}

#[derive(Default)]
#[allow(clippy::struct_excessive_bools)] // independent facts
struct Parser<'a> {
    rest: &'a str,
    line: usize,
    commands: Vec<Command>,
    words: Vec<(usize, String)>,
    blocks: Vec<Block>,
    /// The delimiters of the here-documents that start on the next line, and whether tabs may precede them.
    documents: Vec<(String, bool)>,
    /// The current command follows `&&`, `||` or `|`.
    is_chained: bool,
    /// The next block is the body of a function.
    defines_function: bool,
    may_have_ended: bool,
    is_unbalanced: bool,
}

impl Parser<'_> {
    fn eat(&mut self, token: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(token) else { return false };
        self.rest = rest;
        self.line += usize::from(token.ends_with('\n'));
        true
    }

    fn next_char(&mut self) -> Option<char> {
        let c = self.rest.chars().next()?;
        self.rest = &self.rest[c.len_utf8()..];
        self.line += usize::from(c == '\n');
        Some(c)
    }

    fn skip_blanks(&mut self) {
        loop {
            self.rest = self.rest.trim_start_matches(|c: char| c.is_whitespace() && c != '\n');
            if !self.eat("\\\n") {
                return;
            }
        }
    }

    fn step(&mut self) {
        self.skip_blanks();
        if self.rest.starts_with('#') {
            self.rest = self.rest.trim_start_matches(|c| c != '\n');
        } else if self.eat("\n") {
            self.end_command(true);
            self.read_documents();
        } else if self.eat(";") {
            self.end_command(true);
        } else if self.eat("&&") || self.eat("||") || self.eat("|&") || self.eat("|") {
            self.end_command(false);
            self.is_chained = true;
        } else if ["<<<", "&>", ">&", "<&", ">|"].iter().any(|token| self.eat(token)) {
            self.words.push((self.line, ">".to_owned()));
        } else if self.eat("<<") {
            let strips_tabs = self.eat("-");
            self.skip_blanks();
            let delimiter = self.word().replace(['\'', '"', '\\'], "");
            self.documents.push((delimiter, strips_tabs));
            self.words.push((self.line, ">".to_owned()));
        } else if self.eat("<") || self.eat(">") {
            self.words.push((self.line, ">".to_owned()));
        } else if self.eat("&") {
            self.end_command(false);
        } else if self.eat("(") {
            let is_array = self.words.last().is_some_and(|(_, word)| word.ends_with('='));
            self.end_command(false);
            self.skip_blanks();
            if self.eat(")") {
                self.defines_function = !is_array;
            } else {
                self.open(")");
            }
        } else if self.eat(")") {
            self.end_command(false);
            // Directly within `case`, it ends a pattern.
            if self.blocks.last().is_none_or(|block| block.closer != "esac") {
                self.close(")");
            }
        } else if !self.rest.is_empty() {
            let word = (self.line, self.word());
            self.words.push(word);
        }
    }

    /// Reads up to the next blank or operator outside quotes and substitutions.
    fn word(&mut self) -> String {
        let (mut word, mut closers) = (String::new(), Vec::new());
        loop {
            let inside = closers.last().copied();
            if inside != Some('\'') && self.eat("\\\n") {
                continue;
            }
            let after_dollar = word.ends_with('$') && !word.ends_with("\\$");
            let ends =
                |c: char| c.is_whitespace() || ";&|)<>".contains(c) || (c == '(' && !after_dollar);
            if inside.is_none() && self.rest.starts_with(ends) {
                break;
            }
            let Some(c) = self.next_char() else { break };
            word.push(c);
            match c {
                _ if inside == Some(c) => drop(closers.pop()),
                _ if inside == Some('\'') => {}
                '\\' => word.extend(self.next_char()),
                '(' if after_dollar || inside == Some(')') => closers.push(')'),
                '{' if after_dollar => closers.push('}'),
                '\'' if inside == Some('"') => {}
                '\'' | '"' | '`' => closers.push(c),
                _ => {}
            }
        }
        self.is_unbalanced |= !closers.is_empty();
        word
    }

    fn read_documents(&mut self) {
        for (delimiter, strips_tabs) in core::mem::take(&mut self.documents) {
            while !self.rest.is_empty() {
                let (text, rest) = self.rest.split_once('\n').unwrap_or((self.rest, ""));
                let words = vec![(self.line, text.to_owned())];
                (self.rest, self.line) = (rest, self.line + 1);
                if text.trim_start_matches(|c| strips_tabs && c == '\t') == delimiter {
                    break;
                }
                self.commands.push(Command { words, is_certain: false });
            }
        }
    }

    /// `stands_alone`: a line end or a semicolon follows.
    fn end_command(&mut self, stands_alone: bool) {
        let words = core::mem::take(&mut self.words);
        if words.is_empty() {
            return;
        }
        let is_dependent =
            core::mem::take(&mut self.is_chained) || self.defines_function || self.may_have_ended;
        let is_certain = stands_alone && !is_dependent && self.blocks.is_empty();
        self.follow_keywords(words.iter().map(|(_, word)| word.as_str()));
        self.commands.push(Command { words, is_certain });
    }

    fn follow_keywords<'w>(&mut self, mut words: impl Iterator<Item = &'w str>) {
        while let Some(word) = words.next() {
            match word {
                "if" => self.open("fi"),
                "while" | "until" => self.open("done"),
                "{" => self.open("}"),
                "for" | "select" => return self.open("done"),
                "case" => return self.open("esac"),
                "fi" | "done" | "esac" | "}" => self.close(word),
                "function" => self.defines_function = words.next().is_some(),
                "then" | "else" | "elif" | "do" | "!" | "time" | "builtin" | "command" | "eval" => {
                }
                _ if word.contains('=') => {}
                _ => {
                    self.may_have_ended |=
                        match word.trim_matches(['\\', '"', '\'']).split(' ').next() {
                            Some("return") => {
                                !self.blocks.last().is_some_and(|block| block.is_function)
                            }
                            Some("exit" | "logout") => true,
                            // With only redirections, the shell continues.
                            Some("exec") => words
                                .next()
                                .is_some_and(|it| it != ">" && it.parse::<u8>().is_err()),
                            _ => false,
                        };
                    return;
                }
            }
        }
    }

    fn open(&mut self, closer: &'static str) {
        let is_function = core::mem::take(&mut self.defines_function)
            || self.blocks.last().is_some_and(|block| block.is_function);
        self.blocks.push(Block { closer, is_function });
    }

    fn close(&mut self, closer: &str) {
        self.is_unbalanced |= self.blocks.pop().is_none_or(|block| block.closer != closer);
    }
}
