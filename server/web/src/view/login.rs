//! The login page: styled like the others, but without navigation or scripts.
use crate::assets::address as asset;
use crate::text::visible;
use crate::view::layout::mark;
use maud::{DOCTYPE, Html, html};

/// The login page's content security policy, which allows only the style sheet, the icon, and posting to this server.
pub const LOGIN_POLICY: &str = "default-src 'none'; style-src 'self'; img-src 'self' data:; form-action 'self'; base-uri 'none'; \
     frame-ancestors 'none'";

/// A notice shown above the form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Notice<'n> {
    /// An error, such as a wrong password.
    Fault(&'n str),
    /// Information that is not an error, such as that the session has expired.
    Note(&'n str),
}

/// Renders the login page. `next` is the path on this server to go to afterwards, and `user` is the prefilled name.
pub fn login_page(next: &str, user: &str, notice: Option<Notice<'_>>) -> Html {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { "Log in · metlog" }
                link rel="icon" type="image/svg+xml" href=(asset("icon.svg"));
                link rel="stylesheet" href=(asset("page.css"));
            }
            body.login {
                main {
                    p.brand { (mark()) "metlog" }
                    section.card {
                        h1 { "Log in" }
                        @match notice {
                            Some(Notice::Fault(why)) => { p.banner.bad #notice role="alert" { (visible(why)) } }
                            Some(Notice::Note(what)) => { p.banner.warn #notice role="status" { (visible(what)) } }
                            None => {}
                        }
                        form method="post" action="/login" {
                            input type="hidden" name="next" value=(next);
                            label { "Username" input name="user" value=(user) autocomplete="username" autocapitalize="off" spellcheck="false" required autofocus[user.is_empty()]; }
                            label { "Password" input type="password" name="password" autocomplete="current-password" required autofocus[!user.is_empty()] aria-describedby=[notice.map(|_| "notice")]; }
                            button.primary type="submit" { "Log in" }
                        }
                    }
                    p.note { "API clients send a token, or a username and password, with each request." }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_others_stays_text() {
        let hostile = "\"><script>window.hacked = 1</script>";
        let page = login_page(hostile, hostile, Some(Notice::Fault(hostile))).into_string();
        assert!(!page.contains("<script"), "{page}");
        assert_eq!(page.matches("&lt;script&gt;").count(), 3);
    }
}
