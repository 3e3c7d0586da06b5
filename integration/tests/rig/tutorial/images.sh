#!/usr/bin/env bash
# Makes equivalents of the official WordPress and MariaDB images from the packages of Debian 12. They
# have the same paths, users and volumes, but only the variables and programs that the manual uses.
#
#   images.sh build           build the root file systems, unless the user's cache has them
#   images.sh import PREFIX   import them into Docker, and print the names of the images
set -euo pipefail
umask 022

sources=$(dirname "$(readlink -f "$0")")
cache=${XDG_CACHE_HOME:-$HOME/.cache}/swarmd-tools/tutorial
packages=wordpress,wordpress-theme-twentytwentythree,libapache2-mod-php,mariadb-server-core,mariadb-client
unpacked=$cache/packages-$(cksum <<<"$packages" | cut -d' ' -f1)
images=$cache/images-$(cat "$sources"/* | cksum | cut -d' ' -f1)

unpack() {
  local mirror options
  # shellcheck disable=SC2016 # The placeholder is apt's.
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
  mapfile -t options < <(apt-config dump | sed -nE 's/^Acquire::(Check-|https?::Proxy).*/--aptopt=&/p')

  rm -rf "$cache/partial"
  mmdebstrap --quiet --variant=extract "${options[@]}" --include="$packages" \
    bookworm "$cache/partial" ${mirror:+"$mirror"}
  mv "$cache/partial" "$unpacked"
}

# begin_image NAME USER ID: sets $root to a new file system with a shell and the entry point.
begin_image() {
  root=$images/$1
  mkdir -p "$root"/{bin,etc,run,usr/lib}
  mkdir -m 1777 "$root/tmp"
  ln -s usr/lib "$root/lib"
  ln -s usr/lib "$root/lib64"

  cp "$(command -v busybox)" "$root/bin"
  chroot "$root" /bin/busybox --install -s /bin
  install "$sources/start-$1.sh" "$root/bin/docker-entrypoint.sh"

  printf '%s\n' root:x:0:0::/tmp:/bin/sh "$2:x:$3:$3::/tmp:/bin/sh" >"$root/etc/passwd"
  printf '%s\n' root:x:0: "$2:x:$3:" >"$root/etc/group"
}

# add_programs PATH...: copies programs or modules from the current directory, with their libraries.
add_programs() {
  local loader program library
  loader=$(find . -name 'ld-linux*' -type f -print -quit)
  cp "$loader" "$root/usr/lib"
  cp -L --parents "$@" "$root"

  for program in "$@"; do
    chroot . "$loader" --list "/$program"
  done | sed -nE 's|.* => (/[^ ]+) .*|\1|p' | sort -u | while read -r library; do
    cp -L ".$library" "$root/usr/lib"
  done
}

finish_image() {
  tar -C "$root" --numeric-owner -c . | gzip -1 >"$root.tar.gz"
  rm -rf "$root"
}

build_mariadb() {
  begin_image mariadb mysql 999
  add_programs usr/sbin/mariadbd usr/bin/{mariadb,mariadb-dump,my_print_defaults}
  cp -r --parents usr/bin/mariadb-install-db usr/share/mysql/{*.sql,english,charsets} "$root"
  install "$sources/healthcheck.sh" "$root/bin"
  install -d -o 999 -g 999 "$root"/{run/mysqld,var/lib/mysql}

  printf '%s\n' '[mariadbd]' user=mysql datadir=/var/lib/mysql skip-name-resolve \
    innodb-use-native-aio=0 >"$root/etc/my.cnf"
  finish_image
}

build_wordpress() {
  begin_image wordpress www-data 33
  add_programs usr/sbin/apache2 usr/lib/php/*/{ctype,mysqli,mysqlnd,opcache}.so \
    usr/lib/apache2/modules/{libphp8.2,mod_{authz_core,dir,mpm_prefork}}.so
  cp -r --parents usr/share/zoneinfo "$root"
  install -D -m 644 -t "$root/etc/apache2" "$sources/apache2.conf"
  printf '%s\n' extension={ctype,mysqlnd,mysqli} zend_extension=opcache >"$root/etc/apache2/php.ini"

  # The two excluded files are links into /etc.
  mkdir -p "$root/usr/src"
  tar -C usr/share -c --dereference --exclude=.htaccess --exclude=ca-bundle.crt wordpress |
    tar -C "$root/usr/src" -x
  cp "$sources/wp-config.php" "$root/usr/src/wordpress"
  chown -R 33:33 "$root/usr/src/wordpress"
  install -d -o 33 -g 33 "$root/var/www/html"
  finish_image
}

build() {
  mkdir -p "$cache"
  exec 9>"$cache/lock"
  flock 9
  [ ! -e "$images/complete" ] || return 0
  [ -d "$unpacked" ] || unpack

  rm -rf "$images"
  cd "$unpacked"
  build_mariadb
  build_wordpress
  touch "$images/complete"
}

# import_image NAME TAG INSTRUCTION...
import_image() {
  local instructions=('ENTRYPOINT ["docker-entrypoint.sh"]' "${@:3}")
  docker import "${instructions[@]/#/--change=}" "$images/$1.tar.gz" "$prefix$1:$2" >/dev/null
  echo "$prefix$1:$2"
}

case $1 in
build) build ;;
import)
  prefix=$2
  import_image mariadb 10.11 'VOLUME /var/lib/mysql' 'EXPOSE 3306'
  # Both tags have Debian's PHP. The variable gives them different digests.
  for version in 8.3 8.4; do
    import_image wordpress "php$version" 'VOLUME /var/www/html' 'WORKDIR /var/www/html' \
      'EXPOSE 80' "ENV PHP_VERSION=$version"
  done
  ;;
*) exit 2 ;;
esac
