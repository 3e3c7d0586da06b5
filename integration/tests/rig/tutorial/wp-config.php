<?php
// Configures WordPress from the variables that the official image documents.
foreach (['DB_HOST', 'DB_NAME', 'DB_USER', 'DB_PASSWORD'] as $setting) {
    define($setting, getenv("WORDPRESS_$setting"));
}
eval(getenv('WORDPRESS_CONFIG_EXTRA'));
$table_prefix = 'wp_';

// Without this, WordPress takes a request through the ingress for plain HTTP.
if (($_SERVER['HTTP_X_FORWARDED_PROTO'] ?? '') === 'https') {
    $_SERVER['HTTPS'] = 'on';
}

// A test must not check for updates, or send any other request.
define('DISABLE_WP_CRON', true);
require_once ABSPATH . 'wp-includes/plugin.php';
add_filter('pre_http_request', fn () => new WP_Error('offline', 'Requests are turned off.'));

// Debian's version of the installer reads these.
$upload_path = $upload_url_path = '';

require_once ABSPATH . 'wp-settings.php';
