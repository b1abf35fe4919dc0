//! Detects whether this machine is a virtual machine, or a container on one.

/// Files that name the platform on CPUs without a flag for it, each with the texts that show a hypervisor.
const PLATFORM_SIGNS: [(&str, &[&str]); 4] = [
    ("/sys/hypervisor/type", &["xen"]),
    ("/proc/device-tree/compatible", &["linux,dummy-virt", "qemu,", "xen,"]),
    ("/sys/class/dmi/id/sys_vendor", &["QEMU", "VMware", "Amazon EC2", "Hetzner", "Parallels"]),
    (PRODUCT_NAME, &["KVM", "Virtual", "OpenStack", "Google Compute Engine", "Alibaba Cloud ECS"]),
];
const PRODUCT_NAME: &str = "/sys/class/dmi/id/product_name";

pub(super) fn has_hypervisor() -> bool {
    shows_hypervisor(|path| std::fs::read_to_string(path).unwrap_or_default())
}

/// `read` returns the text of a file, or an empty string.
fn shows_hypervisor(read: impl Fn(&str) -> String) -> bool {
    // Only x86 has this line, and there the flag is conclusive.
    if let Some(flags) = read("/proc/cpuinfo").lines().find(|line| line.starts_with("flags")) {
        return flags.split_whitespace().any(|flag| flag == "hypervisor");
    }
    // Amazon's physical machines have the same vendor as its virtual ones.
    !read(PRODUCT_NAME).contains(".metal")
        && PLATFORM_SIGNS.iter().any(|(path, signs)| {
            let text = read(path);
            signs.iter().any(|sign| text.contains(sign))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_flag_decides_on_x86_and_the_platform_elsewhere() {
        let arm = "processor\t: 0\nFeatures\t: fp asimd\n";
        for (cpu, vendor, product, expected) in [
            ("flags\t\t: fpu hypervisor lahf_lm\n", "", "", true),
            ("flags\t\t: fpu vmx\nvmx flags\t: ept\n", "Hetzner", "", false),
            (arm, "QEMU\n", "KVM Virtual Machine\n", true),
            (arm, "Microsoft Corporation\n", "Virtual Machine\n", true),
            (arm, "Amazon EC2\n", "c7g.large\n", true),
            (arm, "Amazon EC2\n", "c7g.metal\n", false),
            (arm, "GIGABYTE\n", "R272-P30\n", false),
            ("", "", "", false),
        ] {
            let read = |path: &str| match path {
                "/proc/cpuinfo" => cpu.to_owned(),
                "/sys/class/dmi/id/sys_vendor" => vendor.to_owned(),
                PRODUCT_NAME => product.to_owned(),
                _ => String::new(),
            };
            assert_eq!(shows_hypervisor(read), expected, "{cpu} {vendor} {product}");
        }
    }
}
