//! Determines the user and the groups of a container, from its security context and from the files
//! `/etc/passwd` and `/etc/group` of its image.

use tenon_images::Ownership;

use crate::pod::Identity;

/// The IDs and the home directory with which the processes of a container run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    pub uid: u32,
    pub gid: u32,
    /// The supplementary groups, which include `gid`.
    pub groups: Vec<u32>,
    pub home: String,
}

/// The settings of an image that determine the user of its containers.
#[derive(Clone, Debug, Default)]
pub struct ImageUsers {
    /// The `USER` of the image, in the format `user` or `user:group`. Empty for root.
    pub default_user: String,
    /// The content of `/etc/passwd`.
    pub passwd: String,
    /// The content of `/etc/group`.
    pub group: String,
}

impl User {
    /// Determines the user of a container. The security context has priority over the image. Fails
    /// if the image names a user or group that it does not define.
    pub fn resolve(identity: &Identity, image: &ImageUsers) -> Result<User, String> {
        let image_user = image.default_user.as_str();
        let (user, group) = match identity.user {
            Some(uid) => (uid.to_string(), ""),
            None => match image_user.split_once(':').unwrap_or((image_user, "")) {
                ("", group) => ("0".to_owned(), group),
                (user, group) => (user.to_owned(), group),
            },
        };
        let group = identity.group.map_or_else(|| group.to_owned(), |gid| gid.to_string());
        let account = find_entry(&image.passwd, &user);
        let field = |index: usize| account.as_ref().and_then(|fields| fields.get(index).copied());
        let uid = field(2).unwrap_or(&user).parse().map_err(|_| {
            format!("unable to find user {user}: no matching entries in passwd file")
        })?;
        let gid = match group.as_str() {
            "" => field(3).and_then(|gid| gid.parse().ok()).unwrap_or(0),
            group => {
                let entry = find_entry(&image.group, group);
                entry.map_or(group, |fields| fields[2]).parse().map_err(|_| {
                    format!("unable to find group {group}: no matching entries in group file")
                })?
            }
        };
        let mut groups = vec![gid];
        if let Some(name) = field(0).filter(|_| group.is_empty() && !identity.has_strict_groups) {
            groups.extend(groups_with_member(&image.group, name));
        }
        groups.extend(identity.groups.iter().filter_map(|&gid| u32::try_from(gid).ok()));
        groups.sort_unstable();
        groups.dedup();
        let home = field(5).filter(|home| !home.is_empty()).unwrap_or("/").to_owned();
        Ok(User { uid, gid, groups, home })
    }

    /// Returns whether the user and its primary group exist in the user namespace of containers.
    /// If not, the launcher maps them to the agent's user.
    pub fn exists_in(&self, ownership: &Ownership) -> bool {
        match ownership {
            Ownership::Root => true,
            Ownership::Subordinate(ids) => self.uid <= ids.uids.count && self.gid <= ids.gids.count,
            Ownership::SingleId => false,
        }
    }

    /// Returns the supplementary groups that exist in the user namespace of containers.
    pub fn groups_in(&self, ownership: &Ownership) -> Vec<u32> {
        let exists = |gid: &u32| match ownership {
            Ownership::Root => true,
            Ownership::Subordinate(ids) => *gid <= ids.gids.count,
            Ownership::SingleId => false,
        };
        self.groups.iter().copied().filter(exists).collect()
    }
}

/// Returns the fields of each line in `/etc/passwd` or `/etc/group` that has a name and an ID.
fn entries(file: &str) -> impl Iterator<Item = Vec<&str>> {
    let lines = file.lines().map(|line| line.trim().split(':').collect::<Vec<_>>());
    lines.filter(|fields| fields.len() >= 3)
}

/// Finds an entry by its ID if `key` is a number, and by its name otherwise.
fn find_entry<'a>(file: &'a str, key: &str) -> Option<Vec<&'a str>> {
    let index = if key.parse::<u32>().is_ok() { 2 } else { 0 };
    entries(file).find(|fields| fields[index] == key)
}

fn groups_with_member(file: &str, user: &str) -> Vec<u32> {
    let has_member =
        |fields: &Vec<&str>| fields.get(3).is_some_and(|all| all.split(',').any(|it| it == user));
    entries(file).filter(has_member).filter_map(|fields| fields[2].parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(image_user: &str, user: Option<i64>, group: Option<i64>) -> Result<String, String> {
        let image = ImageUsers {
            default_user: image_user.to_owned(),
            passwd: "root:x:0:0::/root:/bin/sh\nbroken\nnode:x:1000:100::/home/node:/bin/sh".into(),
            group: "root:x:0:\nusers:x:100:\nvideo:x:44:other,node".into(),
        };
        let identity = Identity { user, group, groups: vec![7], ..Identity::default() };
        let user = User::resolve(&identity, &image)?;
        Ok(format!("{}:{} {:?} {}", user.uid, user.gid, user.groups, user.home))
    }

    #[test]
    fn the_security_context_has_priority_over_the_image() {
        for (image_user, user, group, expected) in [
            ("", None, None, "0:0 [0, 7] /root"),
            ("node", None, None, "1000:100 [7, 44, 100] /home/node"),
            ("1000", None, None, "1000:100 [7, 44, 100] /home/node"),
            ("node:video", None, None, "1000:44 [7, 44] /home/node"),
            ("node:video", Some(5), None, "5:0 [0, 7] /"),
            ("node", None, Some(9), "1000:9 [7, 9] /home/node"),
            ("12345:678", None, None, "12345:678 [7, 678] /"),
        ] {
            assert_eq!(resolve(image_user, user, group).unwrap(), expected, "{image_user}");
        }
    }

    #[test]
    fn unknown_names_and_invalid_ids_are_rejected() {
        assert!(resolve("nobody", None, None).unwrap_err().contains("user nobody"));
        assert!(resolve("node:staff", None, None).unwrap_err().contains("group staff"));
        assert!(resolve("", Some(-1), None).is_err());
    }
}
